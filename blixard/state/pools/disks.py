"""Queries about the pools of root disks and volumes, and about the nodes that can use them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.pool import DiskLocation, PoolRecord, describe_pool
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.pools import DiskRef
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import MIB, VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import POOL_FENCING_LEVEL

NOT_EXAMINED = "the node has not examined the pool yet"
NOT_VERIFIED = "no other node has seen the file that this node wrote: mount the same export there"


class StoredDisk(NamedTuple):
    """A root disk or a volume. `name` is the VM's name or the volume's name."""

    ref: DiskRef
    name: str
    node: str
    tenant: str
    size_mib: int
    requested_pool: str
    location: DiskLocation
    deleting: bool
    of_deleted_vm: bool = False

    @property
    def description(self) -> str:
        """How a message refers to the disk."""
        if self.of_deleted_vm:
            return f"the root disk of the deleted VM {self.name} (see 'blixard vm purge')"
        return f"volume {self.name}" if self.ref.volume else f"the root disk of VM {self.name}"

    @property
    def pools(self) -> set[str]:
        """The pools that hold the disk or will hold it after a move. Omits the data directory."""
        return {self.location.pool, self.requested_pool, self.location.target or ""} - {""}


def root_disk(vm: VmRecord) -> StoredDisk:
    """Return a VM's root disk."""
    size_mib = -(-vm.disk_bytes // MIB)
    ref = DiskRef(uuid=vm.uuid)
    return StoredDisk(
        ref, vm.name, vm.node, vm.owner, size_mib, vm.spec.pool, vm.location, vm.deleting
    )


def retained_disk(deleted: DeletedVmRecord) -> StoredDisk:
    """Return a deleted VM's root disk."""
    return root_disk(deleted.vm)._replace(deleting=deleted.purging, of_deleted_vm=True)


def volume_disk(volume: VolumeRecord) -> StoredDisk:
    """Return a volume as a disk."""
    return StoredDisk(
        DiskRef(uuid=volume.uuid, volume=volume.name),
        volume.name,
        volume.node,
        volume.owner,
        volume.size_mib,
        volume.pool or "",
        volume.location,
        volume.deleting,
    )


def find_disk(state: ClusterState, ref: DiskRef) -> StoredDisk | None:
    """Return a disk, or None if it no longer exists."""
    if not ref.volume:
        vm = state.vms.get(ref.uuid)
        return None if vm is None else root_disk(vm)
    volume = state.volumes.get(ref.volume)
    return volume_disk(volume) if volume is not None and volume.uuid == ref.uuid else None


def disks_of(state: ClusterState, vm: VmRecord) -> list[StoredDisk]:
    """Return a VM's root disk and those of its volumes that exist."""
    volumes = (state.volumes.get(disk.volume) for disk in vm.spec.disks)
    return [root_disk(vm), *map(volume_disk, filter(None, volumes))]


def disks_in(state: ClusterState, pool: str) -> Iterator[StoredDisk]:
    """Yield the visible disks that a pool holds or is about to hold."""
    vms = (vm for vm in state.visible_vms() if vm.spec.pool or vm.root_location)
    volumes = (volume for volume in state.volumes.values() if volume.pool or volume.file_location)
    retained = map(retained_disk, state.deleted_vms.values())
    disks = (*map(root_disk, vms), *map(volume_disk, volumes), *retained)
    return (disk for disk in disks if pool in disk.pools)


def is_shared(state: ClusterState, pool: str) -> bool:
    """Return whether a pool exists and is shared."""
    return pool in state.pools and state.pools[pool].spec.shared


def new_location(state: ClusterState, pool: str) -> DiskLocation | UnsetType:
    """Return the location of a new disk, as its record stores it."""
    return DiskLocation(pool=pool, is_shared=is_shared(state, pool)) if pool else UNSET


def after_new_request(location: DiskLocation | UnsetType, level: int) -> DiskLocation | UnsetType:
    """Return a disk's location without the error of a move that an earlier request asked for."""
    if location is UNSET or level < POOL_FENCING_LEVEL:
        return location
    return replace(location, error="")


def has_shared_disk(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether other nodes can reach any of the VM's disks."""
    return bool(state.pools) and any(disk.location.is_shared for disk in disks_of(state, vm))


def problem_on(pool: PoolRecord, node: str) -> str:
    """Return why a node cannot use a pool, or ''."""
    if not pool.spec.includes(node):
        return "the node is not one of the pool's nodes"
    if (report := pool.reports.get(node)) is None:
        return NOT_EXAMINED
    return report.problem or ("" if node in pool.verified else NOT_VERIFIED)


def unavailable_message(pool: str, node: str, problem: str) -> str:
    """Return the message for a pool that a node cannot use."""
    return f"pool {pool} is not available on node {node}: {problem}"


def access_blocker(state: ClusterState, pools: Iterable[str], node: str) -> str:
    """Return why a node cannot use all of the pools, or ''."""
    for name in sorted(set(pools) - {""}):
        if (pool := state.pools.get(name)) is None:
            return f"there is no pool {name}"
        if problem := problem_on(pool, node):
            return unavailable_message(name, node, problem)
    return ""


def node_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return why a node cannot use the pools that hold a VM's disks, or ''."""
    if not state.pools:
        return ""
    return access_blocker(state, (disk.location.pool for disk in disks_of(state, vm)), node)


def space_blocker(state: ClusterState, name: str, node: str, needed_mib: int = 0) -> str:
    """Return why a pool has too little free space on a node, or ''."""
    report = state.pools[name].reports.get(node) if name in state.pools else None
    if report is None or report.problem:
        return ""
    reserve_mib = report.size_mib * state.placement_rules.free_disk_per_mille // 1000
    available_mib = max(report.free_mib - reserve_mib, 0)
    if needed_mib < available_mib:
        return ""
    needed = f", and {needed_mib} are needed" if needed_mib else ""
    return f"pool {name} has {available_mib} MiB available on node {node}{needed}"


def local_pools_of(state: ClusterState, vm: VmRecord) -> list[str]:
    """Return the local pools that hold a VM's disks, without the data directory."""
    locations = (disk.location for disk in disks_of(state, vm)) if state.pools else ()
    return sorted({location.pool for location in locations if not location.is_shared} - {""})


def copied_share(state: ClusterState, vm: VmRecord, pool: str, size_bytes: int) -> int:
    """Estimate the part of a migration's `size_bytes` that the target stores in a pool."""
    if not state.pools:
        return size_bytes
    copied = [disk for disk in disks_of(state, vm) if not disk.location.is_shared]
    in_pool = sum(disk.size_mib for disk in copied if disk.location.pool == pool)
    return size_bytes * in_pool // sum(disk.size_mib for disk in copied) if in_pool else 0


def moving_disk(state: ClusterState, vm: VmRecord) -> StoredDisk | None:
    """Return the VM's disk that is being copied to another pool, or None."""
    if not state.pools:
        return None
    return next((disk for disk in disks_of(state, vm) if disk.location.target is not None), None)


def move_error(disk: StoredDisk) -> str:
    """Return why the last attempt to move a disk failed, or '' if no failed move is pending."""
    is_idle = disk.location.pool != disk.requested_pool and disk.location.target is None
    return disk.location.error if is_idle else ""


def describe_move(disk: StoredDisk) -> str:
    """Return the status of a disk that is not in its requested pool yet, and otherwise ''."""
    if disk.location.pool == disk.requested_pool:
        return ""
    target = describe_pool(disk.requested_pool)
    if move_error(disk):
        return f"failed to move {disk.description} to {target}: {disk.location.error}"
    return f"moving {disk.description} to {target}"
