"""What the whole cluster has done, judged by what clients were told and what the log holds.

What a request did is known from the first node that applied it; what others make of it, and what
clients are told, is held to that.
"""

from __future__ import annotations

from zlib import crc32

from blixard.model.command import Command, DropReplica, RemoveMember
from blixard.model.errors import Code
from blixard.model.record import Outcome
from blixard.state.cluster import ClusterState
from tests.system.sim.core_invariants import Violation
from tests.system.sim.nodes.digests import Digests

COMPARED_EVERY = 50
"""Nodes' states are compared after each so many entries, and where one comes from a snapshot."""

_DECIDED_AGAIN = {Code.CONFLICT, Code.UNAVAILABLE}  # these are not recorded
_BOOKKEEPING = {
    *("clock_ms", "results", "result_order"),
    *("evicted_ms", "age_ms", "forgotten_age_ms"),
}
_TABLES = [name for name in ClusterState.__struct_fields__ if name not in _BOOKKEEPING]


class History:
    """Every entry once, as the first node that applied it saw it; all others have to agree."""

    def __init__(self) -> None:
        self._digests = Digests()
        # The first one after an entry; its number is made when there is another one to compare.
        self._states: dict[int, ClusterState] = {}
        self._outcomes: dict[int, Outcome] = {}
        self._by_payload: dict[bytes, Outcome] = {}
        self._requests: dict[str, tuple[int, Outcome]] = {}
        self._refused: set[bytes] = set()
        self._doubtful: set[bytes] = set()
        self.acknowledged = 0
        """The last entry that some client knows to be applied."""
        self.data_lost = False
        """A member was removed with what only it had."""
        self.trace = 0
        """Equal where the same nodes have applied the same entries in the same order."""

    def applied(
        self,
        node: int,
        index: int,
        payload: bytes,
        before: ClusterState,
        command: Command,
        after: ClusterState,
        outcome: Outcome,
    ) -> None:
        """A node has applied an entry."""
        self.trace = crc32(payload, self.trace ^ node)
        known = self._outcomes.setdefault(index, outcome)
        if known is outcome:
            self._judge(index, payload, before, command, after, outcome)
        elif known != outcome:
            raise Violation(f"entry {index} came to {outcome} at node {node}, elsewhere to {known}")
        if not index % COMPARED_EVERY:
            self.has_state(node, index, after)

    def has_state(self, node: int, index: int, state: ClusterState) -> None:
        """A node has this state after an entry."""
        known = self._states.setdefault(index, state)
        if not self._same(known, state):
            raise Violation(f"node {node}'s state after {index} differs from others'")

    def _same(self, known: ClusterState, state: ClusterState) -> bool:
        # To compare is cheaper, but decoded records may have lists where others have tuples.
        return known == state or self._digests.of(known) == self._digests.of(state)

    def _judge(
        self,
        index: int,
        payload: bytes,
        before: ClusterState,
        command: Command,
        after: ClusterState,
        outcome: Outcome,
    ) -> None:
        """The first time that an entry is applied anywhere."""
        if payload in self._refused:
            raise Violation(f"entry {index} was refused, and is in the log: {command}")
        self._by_payload[payload] = outcome
        if command.request_id and outcome.code not in _DECIDED_AGAIN:
            first = self._requests.setdefault(command.request_id, (index, outcome))
            if first[0] != index:
                # Where its result may be forgotten, a request is refused for that.
                if first[1] != outcome and outcome.field != "request_id":
                    raise Violation(
                        f"request {command.request_id} came to {first[1]} at {first[0]}, and to "
                        f"{outcome} at {index}"
                    )
                if any(getattr(before, name) is not getattr(after, name) for name in _TABLES):
                    raise Violation(
                        f"request {command.request_id} was carried out at {first[0]}, and again "
                        f"at {index}"
                    )
        if isinstance(command.body, RemoveMember):
            self.data_lost |= before.vms is not after.vms
        else:
            _check_writer(before, command, after)
        if isinstance(command.body, DropReplica) and outcome.code is None:
            _check_copies(before, command.body, after)

    # What proposers and clients are told.

    def told(self, payload: bytes, outcome: object) -> None:
        """A proposer got the result of its command."""
        known = self._by_payload.get(payload)
        if known is None or known != outcome:
            raise Violation(f"a proposer was told {outcome}, its command came to {known}")

    def refused(self, payload: bytes) -> None:
        """A proposer was told that its command is not in the log and never will be."""
        if payload in self._doubtful:
            return  # the same bytes were proposed before, and nobody knows what became of them
        if payload in self._by_payload:
            raise Violation("a command was refused that had been carried out")
        self._refused.add(payload)

    def proposed(self, payload: bytes) -> None:
        """The same bytes may be proposed again."""
        self._refused.discard(payload)

    def doubtful(self, payload: bytes) -> None:
        """A proposer was told that nobody knows."""
        self._doubtful.add(payload)

    def answered(self, request_id: str) -> None:
        """A client was told that its request is carried out, or that it had nothing to do."""
        if request_id in self._requests:
            index, outcome = self._requests[request_id]
            if outcome.code is not None:
                raise Violation(f"request {request_id} was answered, but {outcome} is recorded")
            self.acknowledged = max(self.acknowledged, index)

    def outcome(self, request_id: str) -> Outcome | None:
        """What a request came to, where it came to anything."""
        found = self._requests.get(request_id)
        return None if found is None else found[1]

    def all_present(self, applied: int, state: ClusterState) -> None:
        """At the end: what was carried out is recorded, unless it was forgotten as it should."""
        self._digests.of(state)  # looks for floats
        for request_id, (index, outcome) in self._requests.items():
            if index > applied:
                continue
            kept = state.results.get(request_id)
            if kept is None and not state.forgotten_age_ms:
                raise Violation(f"the result of {request_id}, entry {index}, is gone")
            if kept is not None and kept.outcome != outcome:
                raise Violation(f"{request_id} came to {outcome}, {kept.outcome} is recorded")


def _check_writer(before: ClusterState, command: Command, after: ClusterState) -> None:
    """Only a node itself says what it is, and what it sees of its VMs."""
    if before.nodes is not after.nodes:
        own = command.proposer
        if before.nodes.discard(own) != after.nodes.discard(own):
            raise Violation(f"{own} described another node")
    uuid = getattr(command.body, "uuid", None)
    if uuid is None or before.vms is after.vms:
        return
    old, new = before.vms.get(uuid), after.vms.get(uuid)
    if old is None or old.node == command.proposer:
        return
    if new is None or new.report != old.report:
        raise Violation(f"{command.proposer} reported VM {old.name}, which belongs to {old.node}")


def _check_copies(before: ClusterState, gone: DropReplica, after: ClusterState) -> None:
    """A copy was given up: others are left, and nothing on its node needs it."""
    if before.images is after.images:
        return  # there was none any more
    if not all(image.sources for image in after.images.values()):
        raise Violation(f"{gone.node} gave up the last copy of an image")
    if any(vm.image_sha256 == gone.sha256 for vm in after.vms_on(gone.node)):
        raise Violation(f"{gone.node} gave up an image that a VM there is built on")
