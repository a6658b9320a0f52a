"""Index of the CPUs and memory that guests use on each node, to avoid summing over all VMs.

A running guest counts once on each of these: its current node, its migration target, and the home
node that it will return to.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from msgspec import UNSET
from rpds import HashTrieMap, HashTrieSet

from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.record import VmRecord
from blixard.model.taken import taken_of_host
from blixard.model.vm import Power, VmState

Operations: TypeAlias = "HashTrieMap[str, OperationRecord]"


class Load(NamedTuple):
    """The resource usage of one node.

    `reserved_mib` and `reserved_vcpus` are the part that is reserved for guests that will return to
    the node but are not migrating yet. `stopped_mib` is the memory that the node's stopped VMs
    would use; it is not reserved.

    `incoming` holds the UUIDs of VMs whose files have not all arrived yet.
    """

    memory_mib: int = 0
    vcpus: int = 0
    reserved_mib: int = 0
    reserved_vcpus: int = 0
    stopped_mib: int = 0
    incoming: HashTrieSet[str] = HashTrieSet()


LoadIndex: TypeAlias = "HashTrieMap[str, Load]"
"""Node name -> the node's load. Nodes without any load are omitted."""

ZERO_LOAD = Load()
_S = VmState
_OFF = frozenset({_S.CREATING, _S.STOPPED, _S.FAILED, _S.DELETING})
_LOAD_INPUTS = attrgetter(
    "node", "home", "moving", "power", "deleting", "settled", "report", "reverting_to",
    "kept_snapshots", "spec.vcpus", "spec.memory_mib",
)  # fmt: skip
"""Extracts every field of a VM that `loads_of_vm` depends on."""


def is_on(vm: VmRecord, operations: Operations) -> bool:
    """Return whether the guest is on or about to start, and therefore needs capacity."""
    if vm.report.state not in _OFF:
        return True
    if vm.power is not Power.STOPPED and not vm.deleting:
        if not vm.settled or vm.report.state is _S.CREATING:
            return True
        migration = None if vm.moving is UNSET else operations.get(vm.moving)
        # Off only while it migrates.
        return migration is not None and migration.way is MigrationWay.RESTART
    return False


def loads_of_vm(vm: VmRecord, operations: Operations) -> dict[str, Load]:
    """Return the load that a VM causes, by node."""
    if vm.moving is UNSET and vm.home in {UNSET, vm.node} and vm.report.state is not _S.CREATING:
        return {vm.node: _local_load(vm, on=is_on(vm, operations))}  # The common case.
    migration = None if vm.moving is UNSET else operations.get(vm.moving)
    nodes = {vm.node} if migration is None else {vm.node, migration.target}
    waits = () if migration is None or migration.target == vm.node else (migration.target,)
    if vm.report.state is _S.CREATING:
        waits = (*waits, vm.node)
    if not is_on(vm, operations):
        found = {**dict.fromkeys(waits, ZERO_LOAD), vm.node: _local_load(vm, on=False)}
    else:
        takes = _local_load(vm, on=True)
        found = dict.fromkeys(nodes, takes)
        if vm.home is not UNSET and vm.home not in nodes:
            found[vm.home] = takes._replace(
                reserved_mib=takes.memory_mib, reserved_vcpus=takes.vcpus
            )
    for node in waits:
        found[node] = found[node]._replace(incoming=HashTrieSet([vm.uuid]))
    return found


def is_unchanged(old: VmRecord, new: VmRecord) -> bool:
    """Return True if `loads_of_vm` is certain to be equal for both records.

    This is true for most changes, and cheaper than calling `loads_of_vm`.
    """
    return bool(_LOAD_INPUTS(old) == _LOAD_INPUTS(new))


def _local_load(vm: VmRecord, *, on: bool) -> Load:
    vcpus, memory_mib = taken_of_host(vm)
    return Load(memory_mib, vcpus) if on else Load(stopped_mib=memory_mib)


def build_index(vms: Iterable[VmRecord], operations: Operations) -> LoadIndex:
    """Build the index for the given VMs."""
    sums: dict[str, list[Load]] = defaultdict(list)
    for vm in vms:
        for node, load in loads_of_vm(vm, operations).items():
            sums[node].append(load)
    return HashTrieMap({node: _sum(loads) for node, loads in sums.items()})


def _sum(loads: list[Load]) -> Load:
    return Load(
        memory_mib=sum(load.memory_mib for load in loads),
        vcpus=sum(load.vcpus for load in loads),
        reserved_mib=sum(load.reserved_mib for load in loads),
        reserved_vcpus=sum(load.reserved_vcpus for load in loads),
        stopped_mib=sum(load.stopped_mib for load in loads),
        incoming=HashTrieSet(uuid for load in loads for uuid in load.incoming),
    )


def update_index(loads: LoadIndex, old: dict[str, Load], new: dict[str, Load]) -> LoadIndex:
    """Return the index after a VM's load, as returned by `loads_of_vm`, changes from `old` to
    `new`.
    """
    if old == new:
        return loads
    for node in old | new:
        less, more = old.get(node, ZERO_LOAD), new.get(node, ZERO_LOAD)
        if less == more:
            continue
        have = loads.get(node, ZERO_LOAD)
        awaited = have.incoming
        if less.incoming != more.incoming:  # Each set has at most this one VM.
            awaited = awaited.update(more.incoming)
            for uuid in less.incoming.difference(more.incoming):
                awaited = awaited.remove(uuid)
        sums = Load(
            memory_mib=have.memory_mib - less.memory_mib + more.memory_mib,
            vcpus=have.vcpus - less.vcpus + more.vcpus,
            reserved_mib=have.reserved_mib - less.reserved_mib + more.reserved_mib,
            reserved_vcpus=have.reserved_vcpus - less.reserved_vcpus + more.reserved_vcpus,
            stopped_mib=have.stopped_mib - less.stopped_mib + more.stopped_mib,
            incoming=awaited,
        )
        loads = loads.discard(node) if sums == ZERO_LOAD else loads.insert(node, sums)
    return loads
