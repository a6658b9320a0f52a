"""Says which features the storage drivers of a VM's disks rule out."""

from __future__ import annotations

from blixard.model.pool_drivers import CAPABILITIES, DriverCapabilities, PoolDriver
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk, disks_of


def capabilities_of(state: ClusterState, pool: str) -> DriverCapabilities:
    """Return the capabilities of a pool, or of the data directory."""
    record = state.pools.get(pool)
    return CAPABILITIES[PoolDriver.DIRECTORY] if record is None else record.spec.capabilities


def memory_snapshot_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why a snapshot of the VM cannot include its guest's memory, or ''."""
    read_only = {disk.volume for disk in vm.spec.disks if disk.read_only}
    for disk in disks_of(state, vm):
        pool = disk.location.pool
        if disk.ref.volume not in read_only and not capabilities_of(state, pool).memory_snapshots:
            return (
                f"{disk.description} is in pool {pool}, which cannot store a guest's memory: take "
                "a disk-only snapshot with --disk-only, or stop the VM"
            )
    return ""


def pool_that_drops_snapshots(state: ClusterState, disk: StoredDisk) -> str:
    """Return the pool that keeps a disk's pending move from including snapshots, or ''."""
    pools = {disk.location.pool, disk.requested_pool, disk.location.target} - {None}
    for pool in sorted(map(str, pools)) if len(pools) > 1 else ():
        if not capabilities_of(state, pool).movable_snapshots:
            return pool
    return ""


def snapshot_clone_blocker(state: ClusterState, source: VmRecord, pool: str) -> str:
    """Return why a snapshot of `source` cannot be cloned into `pool`, or ''.

    A snapshot inside a file can be copied only to another file.
    """
    are_files = {
        capabilities_of(state, disk.location.pool).files for disk in disks_of(state, source)
    }
    if True not in are_files or (are_files == {True} and capabilities_of(state, pool).files):
        return ""
    return (
        f"VM {source.name} has disks in a directory, whose snapshots cannot be cloned together "
        "with disks in an RBD pool: clone the VM without a snapshot"
    )
