"""The replicated states that a search meets: made by the real rules once, and known by number."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

import msgspec
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.model import command as c
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.record import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power, VmSpec, VmState
from blixard.reconcile.vm import promote_replica
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState

NODES = ("n1", "n2", "n3")
VM = "u1"
SHA = "ab" * 32


class Said(NamedTuple):
    """What became of a proposal: the number of the state after it, and whether it was taken."""

    state: int
    taken: bool


class States:
    """All states, by number. 0 stands for none: a daemon that has not read any."""

    def __init__(self, *, copies: bool = False) -> None:
        self._all: list[ClusterState] = [ClusterState()]
        self._before = [0]
        self._numbers: dict[bytes, int] = {}
        self.alike = lru_cache(maxsize=None)(self._alike)
        self._first_with: dict[str, int] = {}
        self._ordered: dict[tuple[int, bytes], Said] = {}
        self.after = lru_cache(maxsize=None)(self._after)
        self.first = self._number(_first(copies), 0)

    def __getitem__(self, number: int) -> ClusterState:
        return self._all[number]

    def vm(self, number: int) -> VmRecord | None:
        """The one VM, unless it is gone."""
        return self._all[number].vms.get(VM)

    def operation(self, number: int, name: str) -> OperationRecord:
        """An operation as it is in a state."""
        return self._all[number].operations[name]

    def _alike(self, number: int, node: int) -> int:
        """The first state in which a node's worker has the same to do; 0 where it has nothing."""
        vm = self.vm(number)
        if vm is None or vm.node != NODES[node] or not self.hands_on(vm):
            return 0
        if promote_replica.has_old_files(self._all[number], VM, vm.node):
            return 0
        return self._first_with.setdefault(repr(vm), number)

    @staticmethod
    def hands_on(vm: VmRecord) -> bool:
        """A worker does nothing to a VM that an operation has."""
        return vm.moving is UNSET

    def ordered(self, number: int, body: c.Body) -> Said:
        """As `after`, for what a caller says; a VM's spec has no hash."""
        key = number, msgspec.msgpack.encode(body)
        found = self._ordered.get(key)
        if found is None:
            found = self._ordered[key] = self._after(number, 0, body)
        return found

    def before(self, number: int) -> int:
        """The state that one came from when it was first met."""
        return self._before[number]

    def _after(self, number: int, proposer: int, body: c.Body) -> Said:
        command = c.Command(
            level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=NODES[proposer], body=body
        )
        state, outcome = apply(self._all[number], command)
        taken = outcome.code is None
        return Said(self._number(state, number) if taken else number, taken)

    def _number(self, state: ClusterState, before: int) -> int:
        key = codec.encode(state)
        found = self._numbers.get(key)
        if found is None:
            found = self._numbers[key] = len(self._all)
            self._all.append(state)
            self._before.append(before)
        return found


def _first(copies: bool) -> ClusterState:
    """Three nodes, and a guest that runs on the first one."""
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
        standbys=tuple(StandbyRecord(node=one, checkpoint="c") for one in NODES[1:])
        if copies
        else UNSET,
    )
    runs = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1)
    for body in (c.CreateVm(vm=vm), c.ReportVm(uuid=VM, report=runs)):
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=NODES[0], body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None, outcome
    return state
