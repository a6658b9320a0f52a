"""Checks the cluster's history: the log's contents and the responses that clients received.

The first node that applies a request defines its outcome. Other nodes and the responses to clients
must match that outcome.
"""

from __future__ import annotations

from zlib import crc32

from blixard.model.errors import Code
from blixard.model.replicated.commands import Command, DropReplica, RemoveMember
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from tests.system.sim.core_invariants import Violation
from tests.system.sim.nodes.digests import Digests

COMPARED_EVERY = 50
"""States are compared at this interval of entries, and after each restored snapshot."""

_UNRECORDED_CODES = {Code.CONFLICT, Code.UNAVAILABLE}
_BOOKKEEPING = {
    *("clock_ms", "results", "result_order"),
    *("evicted_ms", "age_ms", "forgotten_age_ms"),
}
_TABLES = [name for name in ClusterState.__struct_fields__ if name not in _BOOKKEEPING]


class History:
    """Records each entry as the first node applied it, and checks that all other nodes agree."""

    def __init__(self) -> None:
        self._digests = Digests()
        # The first state seen after each entry. Its digest is computed only when needed.
        self._states: dict[int, ClusterState] = {}
        self._outcomes: dict[int, Outcome] = {}
        self._by_payload: dict[bytes, Outcome] = {}
        self._requests: dict[str, tuple[int, Outcome]] = {}
        self._refused: set[bytes] = set()
        self._unknown: set[bytes] = set()
        self.acknowledged = 0
        """The last entry that some client knows to be applied."""
        self.data_lost = False
        """Whether a member was removed together with data that only it had."""
        self.trace = 0
        """A checksum of which nodes applied which entries, in order."""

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
        """Record that a node has applied an entry."""
        self.trace = crc32(payload, self.trace ^ node)
        known = self._outcomes.setdefault(index, outcome)
        if known is outcome:
            self._check_first_apply(index, payload, before, command, after, outcome)
        elif known != outcome:
            raise Violation(f"entry {index} came to {outcome} at node {node}, elsewhere to {known}")
        if not index % COMPARED_EVERY:
            self.has_state(node, index, after)

    def has_state(self, node: int, index: int, state: ClusterState) -> None:
        """Check a node's state after an entry."""
        known = self._states.setdefault(index, state)
        if not self._same(known, state):
            raise Violation(f"node {node}'s state after {index} differs from others'")

    def _same(self, known: ClusterState, state: ClusterState) -> bool:
        # Direct comparison is cheaper, but decoded records can have lists instead of tuples.
        return known == state or self._digests.of(known) == self._digests.of(state)

    def _check_first_apply(
        self,
        index: int,
        payload: bytes,
        before: ClusterState,
        command: Command,
        after: ClusterState,
        outcome: Outcome,
    ) -> None:
        """Check an entry that is applied for the first time on any node."""
        if payload in self._refused:
            raise Violation(f"entry {index} was refused, and is in the log: {command}")
        self._by_payload[payload] = outcome
        if command.request_id and outcome.code not in _UNRECORDED_CODES:
            first = self._requests.setdefault(command.request_id, (index, outcome))
            if first[0] != index:
                # A repeated request is rejected if its result may have been evicted.
                if first[1] != outcome and outcome.field != "request_id":
                    raise Violation(
                        f"request {command.request_id} came to {first[1]} at {first[0]}, and to "
                        f"{outcome} at {index}"
                    )
                if any(getattr(before, name) is not getattr(after, name) for name in _TABLES):
                    raise Violation(
                        f"request {command.request_id} was applied at {first[0]}, and again "
                        f"at {index}"
                    )
        if isinstance(command.body, RemoveMember):
            self.data_lost |= before.vms is not after.vms
        else:
            _check_writer(before, command, after)
        if isinstance(command.body, DropReplica) and outcome.code is None:
            _check_replicas(before, command.body, after)

    # Responses to proposers and clients.

    def record_result(self, payload: bytes, outcome: object) -> None:
        """Check the result that a proposer received."""
        known = self._by_payload.get(payload)
        if known is None or known != outcome:
            raise Violation(f"a proposer got {outcome}, but the result was {known}")

    def refused(self, payload: bytes) -> None:
        """Record that a command was rejected, so it must never appear in the log."""
        if payload in self._unknown:
            return  # an earlier proposal of this payload has an unknown outcome
        if payload in self._by_payload:
            raise Violation("a command was refused that had been applied")
        self._refused.add(payload)

    def proposed(self, payload: bytes) -> None:
        """Record a proposal. A rejected payload can be proposed again."""
        self._refused.discard(payload)

    def record_unknown(self, payload: bytes) -> None:
        """Record that the outcome of a proposal is unknown."""
        self._unknown.add(payload)

    def record_success(self, request_id: str) -> None:
        """Record that a client got a successful response, possibly for a no-op."""
        if request_id in self._requests:
            index, outcome = self._requests[request_id]
            if outcome.code is not None:
                raise Violation(f"request {request_id} was answered, but {outcome} is recorded")
            self.acknowledged = max(self.acknowledged, index)

    def outcome(self, request_id: str) -> Outcome | None:
        """Return the outcome of a request, or None if it was not applied."""
        found = self._requests.get(request_id)
        return None if found is None else found[1]

    def check_all_present(self, applied: int, state: ClusterState) -> None:
        """Check that each applied request has a stored result, unless results were evicted."""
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
    """Check that a node reports only on itself and its own VMs."""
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


def _check_replicas(before: ClusterState, dropped: DropReplica, after: ClusterState) -> None:
    """Check that a dropped image replica was not the last, and that no VM on its node uses it."""
    if before.images is after.images:
        return  # the replica was already dropped
    if not all(image.sources for image in after.images.values()):
        raise Violation(f"{dropped.node} dropped the last replica of an image")
    if any(vm.image_sha256 == dropped.sha256 for vm in after.vms_on(dropped.node)):
        raise Violation(f"{dropped.node} dropped an image that one of its VMs uses")
