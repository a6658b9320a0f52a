"""The replicated states of a search. The real rules compute each state once, and it gets a
number.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

import msgspec
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power, VmSpec, VmState
from blixard.reconcile.vm import promote_replica
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState

NODES = ("n1", "n2", "n3")
VM = "u1"
SHA = "ab" * 32


class ProposalResult(NamedTuple):
    """The result of a proposal: the number of the next state, and whether it was accepted."""

    state: int
    accepted: bool


class States:
    """All states, by number. State 0 means that a daemon has not read any state."""

    def __init__(self, first: ClusterState) -> None:
        self._all: list[ClusterState] = [ClusterState()]
        self._before = [0]
        self._numbers: dict[bytes, int] = {}
        self.canonical = lru_cache(maxsize=None)(self._canonical)
        self._first_with: dict[str, int] = {}
        self._request_results: dict[tuple[int, bytes], ProposalResult] = {}
        self.after = lru_cache(maxsize=None)(self._after)
        self.first = self.number(first, 0)

    def __getitem__(self, number: int) -> ClusterState:
        return self._all[number]

    def vm(self, number: int) -> VmRecord | None:
        """Return the only VM, or None if it was deleted."""
        return self._all[number].vms.get(VM)

    def operation(self, number: int, name: str) -> OperationRecord:
        """Return an operation in the given state."""
        return self._all[number].operations[name]

    def _canonical(self, number: int, node: int) -> int:
        """Return the first state that gives the node's worker the same work, or 0 if it has
        none.
        """
        vm = self.vm(number)
        if vm is None or vm.node != NODES[node] or not self.is_worker_active(vm):
            return 0
        if promote_replica.has_old_files(self._all[number], VM, vm.node):
            return 0
        return self._first_with.setdefault(repr(vm), number)

    @staticmethod
    def is_worker_active(vm: VmRecord) -> bool:
        """Return whether the worker acts on a VM, which it does not during a migration."""
        return vm.moving is UNSET

    def after_request(self, number: int, body: c.Body) -> ProposalResult:
        """Like `after`, for operator requests, which are unhashable because they can hold a
        spec.
        """
        key = number, msgspec.msgpack.encode(body)
        found = self._request_results.get(key)
        if found is None:
            found = self._request_results[key] = self._after(number, 0, body)
        return found

    def after_proposal(self, number: int, proposer: int, body: c.Body) -> ProposalResult:
        """Like `after`, for a command that is unhashable. The result is not cached."""
        return self._after(number, proposer, body)

    def before(self, number: int) -> int:
        """Return the state from which this state was first reached."""
        return self._before[number]

    def _after(self, number: int, proposer: int, body: c.Body) -> ProposalResult:
        command = c.Command(
            level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=NODES[proposer], body=body
        )
        state, outcome = apply(self._all[number], command)
        accepted = outcome.code is None
        return ProposalResult(self.number(state, number) if accepted else number, accepted)

    def number(self, state: ClusterState, before: int) -> int:
        """Return the number of a state that follows the state `before`."""
        key = codec.encode(state)
        found = self._numbers.get(key)
        if found is None:
            found = self._numbers[key] = len(self._all)
            self._all.append(state)
            self._before.append(before)
        return found


def first_state(*, replicas: bool) -> ClusterState:
    """Return the initial state: three nodes, and a guest that runs on the first node."""
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=SHA,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=1,
        holders=NODES,
    )
    state = ClusterState(
        cluster_id="c",
        level=c.FEATURE_LEVEL,
        nodes=HashTrieMap({name: NodeRecord(name=name, memory_mib=4096, cpus=1) for name in NODES}),
        images=HashTrieMap({image.key: image}),
    )
    vm = VmRecord(
        name="web1",
        uuid=VM,
        spec=VmSpec(name="web1", image="tiny:1", vcpus=1, memory_mib=128),
        node=NODES[0],
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        power=Power.RUNNING,
        power_generation=1,
        standbys=tuple(StandbyRecord(node=name, checkpoint="c") for name in NODES[1:])
        if replicas
        else UNSET,
    )
    runs = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1)
    for body in (c.CreateVm(vm=vm), c.ReportVm(uuid=VM, report=runs)):
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=NODES[0], body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None, outcome
    return state
