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

    `due_mib` and `due_vcpus` are the part that is reserved for guests that will return to the node
    but are not migrating yet. `off_mib` is the memory that the node's stopped VMs would use; it is
    not reserved.

    `awaited` holds the UUIDs of VMs whose files have not all arrived yet.
    """

    memory_mib: int = 0
    vcpus: int = 0
    due_mib: int = 0
    due_vcpus: int = 0
    off_mib: int = 0
    awaited: HashTrieSet[str] = HashTrieSet()


Loads: TypeAlias = "HashTrieMap[str, Load]"
"""Node name -> the node's load. Nodes without any load are omitted."""

NOTHING = Load()
_S = VmState
_OFF = frozenset({_S.CREATING, _S.STOPPED, _S.FAILED, _S.DELETING})
_DECIDING = attrgetter(
    "node", "home", "moving", "power", "deleting", "settled", "report", "reverting_to",
    "kept_snapshots", "spec.vcpus", "spec.memory_mib",
)  # fmt: skip
"""Extracts every field of a VM that `held` depends on."""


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


def held(vm: VmRecord, operations: Operations) -> dict[str, Load]:
    """Return the load that a VM causes, by node."""
    if vm.moving is UNSET and vm.home in {UNSET, vm.node} and vm.report.state is not _S.CREATING:
        return {vm.node: _there(vm, on=is_on(vm, operations))}  # The common case.
    migration = None if vm.moving is UNSET else operations.get(vm.moving)
    nodes = {vm.node} if migration is None else {vm.node, migration.target}
    waits = () if migration is None or migration.target == vm.node else (migration.target,)
    if vm.report.state is _S.CREATING:
        waits = (*waits, vm.node)
    if not is_on(vm, operations):
        found = {**dict.fromkeys(waits, NOTHING), vm.node: _there(vm, on=False)}
    else:
        takes = _there(vm, on=True)
        found = dict.fromkeys(nodes, takes)
        if vm.home is not UNSET and vm.home not in nodes:
            found[vm.home] = takes._replace(due_mib=takes.memory_mib, due_vcpus=takes.vcpus)
    for node in waits:
        found[node] = found[node]._replace(awaited=HashTrieSet([vm.uuid]))
    return found


def is_unchanged(old: VmRecord, new: VmRecord) -> bool:
    """Return True if `held` is certain to be equal for both records.

    This is true for most changes, and cheaper than calling `held`.
    """
    return bool(_DECIDING(old) == _DECIDING(new))


def _there(vm: VmRecord, *, on: bool) -> Load:
    vcpus, memory_mib = taken_of_host(vm)
    return Load(memory_mib, vcpus) if on else Load(off_mib=memory_mib)


def index(vms: Iterable[VmRecord], operations: Operations) -> Loads:
    """Build the index for the given VMs."""
    sums: dict[str, list[Load]] = defaultdict(list)
    for vm in vms:
        for node, load in held(vm, operations).items():
            sums[node].append(load)
    return HashTrieMap({node: _sum(loads) for node, loads in sums.items()})


def _sum(loads: list[Load]) -> Load:
    return Load(
        memory_mib=sum(load.memory_mib for load in loads),
        vcpus=sum(load.vcpus for load in loads),
        due_mib=sum(load.due_mib for load in loads),
        due_vcpus=sum(load.due_vcpus for load in loads),
        off_mib=sum(load.off_mib for load in loads),
        awaited=HashTrieSet(uuid for load in loads for uuid in load.awaited),
    )


def moved(loads: Loads, old: dict[str, Load], new: dict[str, Load]) -> Loads:
    """Return the index after a VM's load, as returned by `held`, changes from `old` to `new`."""
    if old == new:
        return loads
    for node in old | new:
        less, more = old.get(node, NOTHING), new.get(node, NOTHING)
        if less == more:
            continue
        have = loads.get(node, NOTHING)
        awaited = have.awaited
        if less.awaited != more.awaited:  # Each set has at most this one VM.
            awaited = awaited.update(more.awaited)
            for uuid in less.awaited.difference(more.awaited):
                awaited = awaited.remove(uuid)
        sums = Load(
            memory_mib=have.memory_mib - less.memory_mib + more.memory_mib,
            vcpus=have.vcpus - less.vcpus + more.vcpus,
            due_mib=have.due_mib - less.due_mib + more.due_mib,
            due_vcpus=have.due_vcpus - less.due_vcpus + more.due_vcpus,
            off_mib=have.off_mib - less.off_mib + more.off_mib,
            awaited=awaited,
        )
        loads = loads.discard(node) if sums == NOTHING else loads.insert(node, sums)
    return loads
