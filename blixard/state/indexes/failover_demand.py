"""Index of the capacity that each node's highly available VMs would need on other nodes.

Every admission of a guest checks the reserve for failovers, and must not scan all VMs to do so.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from msgspec import UNSET
from rpds import HashTrieMap

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.state.indexes import node_load


class PoolVmKind(NamedTuple):
    """The properties of a VM on a shared pool that decide where the reserve can place the VM."""

    pool: str
    node_labels: frozenset[tuple[str, str]]
    size: Taken


class Demand(NamedTuple):
    """The demand of one node's running VMs with high availability.

    :param by_replica_node: the total size of the VMs that have a replica on a node, and are not
        part of that node's load yet.
    :param on_pools: the number of VMs of each kind on shared pools.
    :param migrating: the UUIDs of the VMs that the other fields omit. Their demand depends on the
        table of operations, which changes independently and which a tenant's view filters.
    """

    by_replica_node: Mapping[str, Taken] = {}
    on_pools: Mapping[PoolVmKind, int] = {}
    migrating: frozenset[str] = frozenset()


DemandIndex: TypeAlias = "HashTrieMap[str, Demand]"
"""Node name -> the demand of the node's VMs. Nodes without any demand are omitted."""

NO_DEMAND = Demand()
_NO_OPERATIONS: node_load.Operations = HashTrieMap()


def demand_of_vm(vm: VmRecord, operations: node_load.Operations) -> Demand:
    """Return the demand of one VM, which may be migrating."""
    if vm.spec.ha is not HaMode.RESTART or not node_load.is_on(vm, operations):
        return NO_DEMAND
    size, by_replica_node, on_pools = taken_of_host(vm), {}, {}
    if vm.standbys:
        counted = node_load.loads_of_vm(vm, operations)
        by_replica_node = {kept.node: size for kept in vm.standbys if kept.node not in counted}
    if vm.location.is_shared:
        labels = frozenset(vm.spec.placement.node_labels.items())
        on_pools = {PoolVmKind(vm.location.pool, labels, size): 1}
    return Demand(by_replica_node, on_pools)


def combine(total: Demand, part: Demand, sign: int) -> Demand:
    """Return `total` with `part` added (`sign` is 1) or subtracted (`sign` is -1)."""
    by_replica_node, on_pools = dict(total.by_replica_node), dict(total.on_pools)
    for node, size in part.by_replica_node.items():
        vcpus, memory_mib = by_replica_node.pop(node, (0, 0))
        if any(new := Taken(vcpus + sign * size.vcpus, memory_mib + sign * size.memory_mib)):
            by_replica_node[node] = new
    for kind, count in part.on_pools.items():
        if new_count := on_pools.pop(kind, 0) + sign * count:
            on_pools[kind] = new_count
    migrating = total.migrating | part.migrating if sign > 0 else total.migrating - part.migrating
    return Demand(by_replica_node, on_pools, migrating)


def build_index(vms: Iterable[VmRecord]) -> DemandIndex:
    """Build the index for the given VMs."""
    index: DemandIndex = HashTrieMap()
    for vm in vms:
        index = update_index(index, None, vm)
    return index


def update_index(index: DemandIndex, old: VmRecord | None, new: VmRecord | None) -> DemandIndex:
    """Return the index after a VM's record changes from `old` to `new`. None means no record."""
    removed, added = _entry(old), _entry(new)
    if removed == added:
        return index
    for entry, sign in ((removed, -1), (added, 1)):
        if entry is not None:
            node, part = entry
            total = combine(index.get(node, NO_DEMAND), part, sign)
            index = index.discard(node) if total == NO_DEMAND else index.insert(node, total)
    return index


def _entry(vm: VmRecord | None) -> tuple[str, Demand] | None:
    if vm is None or vm.spec.ha is not HaMode.RESTART:
        return None
    if vm.moving is not UNSET:
        return vm.node, Demand(migrating=frozenset({vm.uuid}))
    return vm.node, demand_of_vm(vm, _NO_OPERATIONS)
