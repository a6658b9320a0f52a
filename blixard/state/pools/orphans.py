"""Decides which disks and domains the cluster state does not account for.

Both appear when an older state is restored, which lacks the later VMs, moves and migrations.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.operation import OperationKind
from blixard.state.catch_up_status import is_scan_due
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import (
    StoredDisk,
    retained_disk,
    root_disk,
    volume_disk,
)
from blixard.state.tables.operations import leftover_operation

_RESTORES = {OperationKind.RESTORE_VM, OperationKind.RESTORE_DISK, OperationKind.DRILL_BACKUP}


def recorded_disks(state: ClusterState) -> dict[str, StoredDisk]:
    """Return all root disks and volumes by UUID, including the disks of deleted VMs."""
    disks = (
        *map(root_disk, state.vms.values()),
        *map(volume_disk, state.volumes.values()),
        *map(retained_disk, state.deleted_vms.values()),
    )
    return {disk.ref.uuid: disk for disk in disks}


def expected_in(state: ClusterState, pool: str) -> set[str]:
    """Return the UUIDs of the disks that a pool holds, is receiving, or has yet to delete."""
    return {
        uuid
        for uuid, disk in recorded_disks(state).items()
        if pool in {disk.location.pool, disk.location.target, disk.location.obsolete}
    }.union(*(vm.restoring.volumes for vm in state.vms.values() if vm.restoring))


def is_unscanned(state: ClusterState, node: str, pool: str) -> bool:
    """Return whether the catch-up may yet give records to the data in a pool or data directory."""
    return is_scan_due(state, node) or (pool in state.pools and is_scan_due(state, node, pool))


def is_restoring(state: ClusterState) -> bool:
    """Return whether a restore is running. A restore writes volumes before it records them."""
    operations = state.backup_operations.values()
    return any(operation.kind in _RESTORES and not operation.ended for operation in operations)


def is_misplaced(state: ClusterState, uuid: str, node: str) -> bool:
    """Return whether the VM belongs to another node, and nothing explains a domain on `node`."""
    vm = state.vms.get(uuid)
    if vm is None or vm.node == node or vm.moving is not UNSET:
        return False
    awaited = ((old.vm, old.node) for old in state.old_disks.values() if old.awaited)
    return not leftover_operation(state, uuid, node) and (uuid, node) not in awaited
