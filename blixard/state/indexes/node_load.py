"""Index of the CPUs and memory that guests use on each node, to avoid summing over all VMs.

A running guest counts once on each of these: its current node, its migration target, and its home
node (to which it returns after a drain).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from msgspec import UNSET
from rpds import HashTrieMap, HashTrieSet

from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken_of_host
from blixard.model.vm import Power, VmState

Operations: TypeAlias = "HashTrieMap[str, OperationRecord]"


class Load(NamedTuple):
    """The resource usage of one node.

    `reserved_mib` and `reserved_vcpus` are included in `memory_mib` and `vcpus`. They are reserved
    for guests that have this node as their home, but run elsewhere and are not yet migrating back.
    `stopped_mib` is the memory that the node's stopped VMs would use; it is not reserved.

    `incoming` holds the UUIDs of the VMs that are being created on the node or migrated to it, and
    whose files are therefore incomplete.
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
    "kept_snapshots", "spec.vcpus", "spec.memory_mib", "clone_target",
)  # fmt: skip
"""Extracts every field of a VM that `loads_of_vm` depends on."""


def is_on(vm: VmRecord, operations: Operations) -> bool:
    """Return whether the guest is on or about to start, and therefore needs capacity."""
    if vm.report.state not in _OFF:
        return True
    if vm.power is not Power.STOPPED and not vm.deleting:
        if not vm.settled or vm.report.state is _S.CREATING or vm.clone_target:
            return True
        migration = None if vm.moving is UNSET else operations.get(vm.moving)
        # A RESTART migration stops the guest only while its files are copied, so the guest still
        # needs capacity.
        return migration is not None and migration.way is MigrationWay.RESTART
    return False


def loads_of_vm(vm: VmRecord, operations: Operations) -> dict[str, Load]:
    """Return the load that a VM causes, by node."""
    if vm.clone_target:
        load = _local_load(vm, on=is_on(vm, operations))
        return {clone_destination(vm, operations): load._replace(incoming=HashTrieSet([vm.uuid]))}
    if vm.moving is UNSET and vm.home in {UNSET, vm.node} and vm.report.state is not _S.CREATING:
        return {vm.node: _local_load(vm, on=is_on(vm, operations))}  # The common case.
    migration = None if vm.moving is UNSET else operations.get(vm.moving)
    nodes = {vm.node} if migration is None else {vm.node, migration.target}
    awaiting_files = () if migration is None or migration.target == vm.node else (migration.target,)
    if vm.report.state is _S.CREATING:
        awaiting_files = (*awaiting_files, vm.node)
    if not is_on(vm, operations):
        loads = {**dict.fromkeys(awaiting_files, ZERO_LOAD), vm.node: _local_load(vm, on=False)}
    else:
        load = _local_load(vm, on=True)
        loads = dict.fromkeys(nodes, load)
        if vm.home is not UNSET and vm.home not in nodes:
            loads[vm.home] = load._replace(reserved_mib=load.memory_mib, reserved_vcpus=load.vcpus)
    for node in awaiting_files:
        loads[node] = loads[node]._replace(incoming=HashTrieSet([vm.uuid]))
    return loads


def clone_destination(vm: VmRecord, operations: Mapping[str, OperationRecord]) -> str:
    """Return the node on which a new clone will start. Any migration overrides its target."""
    migration = None if vm.moving is UNSET else operations.get(vm.moving)
    return (vm.clone_target or vm.node) if migration is None else migration.target


def is_unchanged(old: VmRecord, new: VmRecord) -> bool:
    """Return True if `loads_of_vm` is certain to be equal for both records.

    Most changes to a VM pass this test, which is cheaper than calling `loads_of_vm`.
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
    """Return the index after a VM's load (see `loads_of_vm`) changes from `old` to `new`."""
    if old == new:
        return loads
    for node in old | new:
        removed, added = old.get(node, ZERO_LOAD), new.get(node, ZERO_LOAD)
        if removed == added:
            continue
        current = loads.get(node, ZERO_LOAD)
        incoming = current.incoming
        if removed.incoming != added.incoming:  # Each set has at most this one VM.
            incoming = incoming.update(added.incoming)
            for uuid in removed.incoming.difference(added.incoming):
                incoming = incoming.remove(uuid)
        sums = Load(
            memory_mib=current.memory_mib - removed.memory_mib + added.memory_mib,
            vcpus=current.vcpus - removed.vcpus + added.vcpus,
            reserved_mib=current.reserved_mib - removed.reserved_mib + added.reserved_mib,
            reserved_vcpus=current.reserved_vcpus - removed.reserved_vcpus + added.reserved_vcpus,
            stopped_mib=current.stopped_mib - removed.stopped_mib + added.stopped_mib,
            incoming=incoming,
        )
        loads = loads.discard(node) if sums == ZERO_LOAD else loads.insert(node, sums)
    return loads
