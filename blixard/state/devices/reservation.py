"""Keeps devices free for the failover of highly available VMs.

As with memory, only one host is assumed to fail at a time. One spare device can therefore cover a
VM of each other host.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from blixard.model.device import DeviceGroup
from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.devices.allocation import Assignments, allocate, missing_classes, without
from blixard.state.devices.inventory import free_groups
from blixard.state.ha import pool_reservation
from blixard.state.ha.reservation import vms_reserved_on
from blixard.state.indexes import node_load


def takes_reserve(state: ClusterState, vm: VmRecord, node: str, wanted: Assignments) -> bool:
    """Return whether another VM could no longer fail over if `vm` got the `wanted` devices.

    A VM that leaves a cordoned node may use the reserve, so that maintenance is never blocked.
    """
    if len(wanted) <= len(vm.devices_on(node)) or (vm.node != node and vm.node in state.cordons):
        return False
    by_source = defaultdict(list)
    for other in state.vms.values():
        if other.spec.devices and other.uuid != vm.uuid and needs_reserve(state, other):
            by_source[other.node].append(other)
    if not by_source:
        return False
    before = {name: free_groups(state, name) for name in pool_reservation.usable_targets(state)}
    after = before | {node: without(before.get(node, ()), wanted)}
    if vm.node != node and vm.node in after:
        after[vm.node] = free_groups(state, vm.node, except_vm=vm.uuid)
    return any(
        _without_target(state, vms, after) - _without_target(state, vms, before)
        for vms in by_source.values()
    )


def lacks_spare_devices(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether a replica on `node` would get no devices if the VM's host failed.

    Among the VMs that already have a replica there, the devices go to the lowest UUIDs, so that
    only the surplus replicas move elsewhere.
    """
    if not vm.spec.devices:
        return False
    free, is_new = free_groups(state, node, except_vm=vm.uuid), vm.standby_on(node) is None
    for other in sorted(vms_reserved_on(state, node), key=lambda other: other.uuid):
        if other.node == vm.node and (is_new or other.uuid < vm.uuid):
            free = without(free, allocate(state, other, node, free))
    return bool(missing_classes(vm, allocate(state, vm, node, free)))


def needs_reserve(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM would be started elsewhere if its host failed."""
    return vm.spec.ha is HaMode.RESTART and node_load.is_on(vm, state.operations)


def _without_target(
    state: ClusterState, vms: Iterable[VmRecord], free: Mapping[str, Sequence[DeviceGroup]]
) -> set[str]:
    """Place the VMs of one host in start order, and return the UUIDs of those that do not fit."""
    left, unplaced = dict(free), set()
    for vm in sorted(vms, key=lambda vm: (vm.spec.autostart_order, vm.name)):
        for node in sorted(node for node in left if has_disks(state, vm, node)):
            assignments = allocate(state, vm, node, left[node])
            if not missing_classes(vm, assignments):
                left[node] = without(left[node], assignments)
                break
        else:
            unplaced.add(vm.uuid)
    return unplaced


def has_disks(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether another node has the disks from which the VM could fail over."""
    if vm.location.is_shared:
        return pool_reservation.may_run_on(state, vm, node)
    return node != vm.node and vm.standby_on(node) is not None
