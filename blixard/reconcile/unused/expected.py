"""Decides which disks the cluster state expects in a node's storage. Pure."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.host.layout import Layout
from blixard.model.replicated.records import VmRecord
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import disks_of, is_shared
from blixard.state.pools.orphans import expected_in, is_misplaced, recorded_disks


def expected_on(state: ClusterState, node: str, pool: str) -> set[str]:
    """Like `expected_in`, but also for a node's own part of a local pool, or its data directory."""
    if is_shared(state, pool):
        return expected_in(state, pool)
    uuids = {
        uuid
        for uuid, disk in recorded_disks(state).items()
        if disk.node == node
        if pool in {disk.location.pool, disk.location.target, disk.location.obsolete}
    }
    for vm in state.vms.values():
        if _is_in_transit(state, vm, node):
            uuids.update(disk.ref.uuid for disk in disks_of(state, vm))
            uuids.update(vm.restoring.volumes if vm.restoring else ())
    for volume in state.volumes.values():
        if volume.move or node in (volume.left_on or ()):
            uuids.add(volume.uuid)
    for old in state.old_disks.values():
        if old.node == node and old.awaited:
            uuids.update((old.vm, *old.volumes))
    return uuids | {each.vm for each in state.operations.values() if node in each.leftovers}


def is_left_over(state: ClusterState, node: str, data: Layout, uuid: str, directory: str) -> bool:
    """Return whether a domain has its files in `data`, but is none of the node's VMs."""
    is_unexpected = uuid not in state.vms or is_misplaced(state, uuid, node)
    return is_unexpected and Path(directory).parent == data.vms


def _is_in_transit(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether an operation can have disks of the VM anywhere on the node."""
    if vm.node != node:
        return not is_misplaced(state, vm.uuid, node)
    return vm_activities.awaits_disks(vm) or vm_activities.has_effect(vm, Effect.RELOCATES)
