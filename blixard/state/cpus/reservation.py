"""Keeps cores free for the failover of highly available VMs, as `devices.reservation` does."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from blixard.model.cpu import CoreAssignment, Topology
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.cpus.allocation import allocate
from blixard.state.cpus.inventory import free_cores, holders, without
from blixard.state.devices.reservation import has_disks, needs_reserve
from blixard.state.ha import pool_reservation
from blixard.state.ha.reservation import vms_reserved_on


def takes_reserve(state: ClusterState, vm: VmRecord, wanted: CoreAssignment) -> bool:
    """Return whether another VM could no longer fail over if `vm` got the `wanted` cores.

    A VM that leaves a cordoned node or returns to its home node may use the reserve, so that
    maintenance is never blocked.
    """
    node, held = wanted.node, vm.cores_on(wanted.node)
    is_maintenance = vm.node != node and (vm.node in state.cordons or vm.home == node)
    if is_maintenance or (held and len(held.cores) >= len(wanted.cores)):
        return False
    groups = [_protected_vms(state, source, vm) for source in state.core_users_by_node]
    if not any(groups):
        return False
    before = {name: free_cores(state, name) for name in pool_reservation.usable_targets(state)}
    after = before | {
        name: without(free_cores(state, name, except_vm=vm.uuid), [wanted] if name == node else [])
        for name in before.keys() & {node, vm.node}
    }
    return any(
        (unplaced := _without_target(state, vms, after))
        and unplaced - _without_target(state, vms, before)
        for vms in groups
    )


def lacks_spare_cores(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether a replica on `node` would get no cores if the VM's host failed.

    Among the VMs that already have a replica there, the cores go to the lowest UUIDs, so that only
    the surplus replicas move elsewhere.
    """
    if not vm.spec.dedicated_cpus:
        return False
    free, is_new = free_cores(state, node, except_vm=vm.uuid), vm.standby_on(node) is None
    for other in sorted(vms_reserved_on(state, node), key=lambda other: other.uuid):
        is_ahead = other.node == vm.node and (is_new or other.uuid < vm.uuid)
        if is_ahead and other.spec.dedicated_cpus:
            free = without(free, filter(None, [allocate(state, other, node, free)]))
    return allocate(state, vm, node, free) is None


def _protected_vms(state: ClusterState, node: str, except_vm: VmRecord) -> list[VmRecord]:
    vms = (vm for vm, _ in holders(state, node) if vm.node == node and vm.uuid != except_vm.uuid)
    return [vm for vm in vms if needs_reserve(state, vm)]


def _without_target(
    state: ClusterState, vms: Iterable[VmRecord], free: Mapping[str, Topology]
) -> set[str]:
    """Place the VMs of one host in start order, and return the UUIDs of those that do not fit."""
    left, unplaced = dict(free), set()
    for vm in sorted(vms, key=lambda vm: (vm.spec.autostart_order, vm.name)):
        targets = (node for node in sorted(left) if has_disks(state, vm, node))
        found = next(
            filter(None, (allocate(state, vm, node, left[node]) for node in targets)), None
        )
        if found is None:
            unplaced.add(vm.uuid)
        else:
            left[found.node] = without(left[found.node], [found])
    return unplaced
