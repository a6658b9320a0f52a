"""Decides from the cluster state whether a migration can use the replica on its target. Pure.

The two nodes check the rest when the migration runs: the replica's files and the dirty bitmaps.
"""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import disks_of
from blixard.state.vm.disk_damage import known_damage


def replica_blocker(state: ClusterState, vm: VmRecord, target: str) -> str:
    """Return why a migration to `target` must copy the complete disks; otherwise ''."""
    replica = vm.standby_on(target)
    if replica is None:
        return f"node {target} has no replica"
    if not replica.is_whole:
        return "the replica is damaged" if replica.is_damaged else "the replica is not complete"
    # Across pools, both nodes would copy the complete files instead of linking them.
    if any(disk.location.pool != (replica.pool or "") for disk in disks_of(state, vm)):
        return "a disk is in another pool than the replica"
    if vm.kept_snapshots:
        return "the replica lacks the VM's snapshots"
    if known_damage(vm):
        return "the VM's disks are damaged"
    if vm.report.state is VmState.PAUSED:
        return "the guest is paused"
    if excluded := [disk.volume for disk in vm.spec.disks if not disk.is_replicated]:
        return f"volume {excluded[0]} is left out of the replica"
    volumes = (state.volumes.get(disk.volume) for disk in vm.spec.disks)
    if set(replica.volumes) != {volume.uuid for volume in volumes if volume is not None}:
        return "the replica has other volumes than the VM"
    return ""


def uses_replica(state: ClusterState, vm: VmRecord, target: str) -> bool:
    """Return whether a migration to `target` is expected to send only the changed blocks."""
    return not replica_blocker(state, vm, target)
