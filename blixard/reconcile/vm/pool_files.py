"""Measures and deletes disks in storage pools."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Observation
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.live_disks import has_overlay
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.pools.foreign_snapshots import retire_copy
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.cluster import ClusterState
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import StoredDisk, disks_of, has_shared_disk, root_disk


async def with_disk_size(
    ports: ReconcilePorts, vm: VmRecord, observed: Observation | None
) -> Observation | None:
    """Add the root disk's size to the observation if the disk is in a pool.

    The backend does not read that size, because the pool's mount may hang.
    """
    pool = ports.state().pools.get(vm.location.pool)
    if observed is None or observed.disk_bytes is not None or pool is None:
        return observed
    with suppress(BlixardError):
        await ports.pools.require([root_disk(vm)])
        path, run = (
            str(ports.pools.paths.files(vm).disk),
            partial(ports.pools.call, pool, f"size {vm.uuid}"),
        )
        return replace(observed, disk_bytes=await ports.backend.storage(path).last_size(path, run))
    return observed


async def disk_exists(ports: ReconcilePorts, disk: StoredDisk, pool: str | None = None) -> bool:
    """Return whether a disk exists in its own pool, or in `pool`. That pool must be available."""
    path = str(ports.pools.paths.disk(disk, pool))
    return await ports.backend.storage(path).exists(path)


async def forget_lost_root_disk(
    ports: ReconcilePorts, vm: VmRecord, observed: Observation | None
) -> None:
    """Remove the snapshots, checkpoints and saved memory of a lost root disk that is recreated."""
    files = ports.files(vm.uuid)
    if observed is not None and not await disk_exists(ports, root_disk(vm)):
        await ports.backend.undefine_keeping_files(vm.uuid, str(files.directory))
    with file_errors(f"removing {files.snapshot_note}"):
        await in_thread(partial(files.snapshot_note.unlink, missing_ok=True))
    # A restored state may not know of a live copy, whose overlay would hide the new disk.
    disk = ports.pools.paths.files(vm).disk
    if not vm.live_copy and await in_thread(partial(has_overlay, disk)):
        data = guest_data.disk_copy(ports.pools.paths, root_disk(vm), vm.location.pool)
        await ports.gate.admit(data, Cause.DISCARDED)
        await ports.backend.remove_volume(str(disk))


async def relocate_snapshots(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Point the VM's snapshots at the disks' current files, if a move has just ended.

    Call this before a snapshot is used, and before the move's obsolete copy is forgotten.
    """
    state = ports.state()
    locations = [disk.location for disk in disks_of(state, vm)]
    has_moved = any(location.obsolete is not None for location in locations)
    if has_moved and all(not place.pool or place.pool in state.pools for place in locations):
        paths = {name: str(path) for name, path in ports.pools.paths.disks(vm).items()}
        await ports.backend.relocate_snapshots(vm.uuid, paths)


async def admit_overwrite(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Ask the deletion gate before a change that destroys data within the VM's disks."""
    data = guest_data.vm_disks(ports.pools.paths, vm, with_volumes=True)
    await ports.gate.admit(data, Cause.OVERWRITE)


async def admit_deletion(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Ask the deletion gate before a VM's deletion ends the guest. No pool has to respond."""
    data = guest_data.vm_files(ports.pools.paths, vm.uuid)
    await ports.gate.admit(data, Cause.ORDERED, ends_guest=True)


async def remove_copy(
    ports: ReconcilePorts, disk: StoredDisk, pool: str, *, is_replaced: bool = False
) -> None:
    """Delete a disk's copy in a pool or in the data directory. The pool must be available."""
    paths = ports.pools.paths
    path = str(paths.disk(disk, pool))
    await ports.gate.admit(guest_data.disk_copy(paths, disk, pool), Cause.ORDERED)
    if is_replaced:
        await retire_copy(ports.backend, paths, pool, path)
    if pool and not disk.ref.volume:
        driver = ports.backend.storage(path)
        await driver.remove_root_disk(path)
        await driver.remove_unused_bases(path, images_to_keep(ports.state(), pool, disk.ref.uuid))
    else:
        await ports.backend.remove_volume(path)


def images_to_keep(state: ClusterState, pool: str, removed_uuid: str = "") -> set[str]:
    """Return the images of the other VMs in a pool, whose root disks may not exist yet."""
    return {
        vm.image_sha256
        for vm in state.vms.values()
        if vm.location.pool == pool and vm.uuid != removed_uuid and not vm.deleting
        if not vm.location.turn  # A root disk that has moved is complete without the image.
    }


async def remove_disk(ports: ReconcilePorts, disk: StoredDisk) -> None:
    """Delete all files of a disk that is being deleted.

    :raises BlixardError: UNAVAILABLE while the disk's pool exists but cannot be used.
    """
    location = disk.location
    if not location.pool or location.pool in ports.state().pools:
        # No node can use the disk of a VM that is being purged, so its owner does not matter.
        await (ports.pools.require if disk.of_deleted_vm else ports.pools.require_own)([disk])
        await remove_copy(ports, disk, location.pool)
    for pool in (location.target, location.obsolete):
        if pool is not None and not await ports.pools.blocker([pool]):
            await remove_copy(ports, disk, pool)


async def remove_vm(ports: ReconcilePorts, vm: VmRecord, observed: Observation | None) -> None:
    """Delete the domain and the files of a VM that is being deleted."""
    state, backend = ports.state(), ports.backend
    pooled = [disk for disk in disks_of(state, vm) if disk.location.pool in state.pools]
    await admit_deletion(ports, vm)
    if observed is not None and pooled:
        # Destroy the guest first, so that a hung pool cannot keep the guest running.
        await backend.destroy(vm.uuid)
        if vm.spec.disks and vm.kept_snapshots:
            await ports.pools.require_own(pooled)
            await admit_overwrite(ports, vm)
            # `backend.undefine` does not remove internal snapshots from disks in a shared pool.
            # Delete them here, or they would remain in the volumes, which outlive the VM.
            for snapshot in await backend.snapshots(vm.uuid) if has_shared_disk(state, vm) else ():
                await backend.snapshot_delete(vm.uuid, snapshot.name)
        await delete_volume_checkpoints(ports, vm)
    await backend.undefine(vm.uuid, str(ports.files(vm.uuid).directory))
    if vm.root_location:
        await remove_disk(ports, root_disk(vm))


async def delete_volume_checkpoints(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Delete the checkpoints of a VM that is being deleted, if it has volumes in RBD pools.

    The volumes outlive the VM, and each checkpoint would keep their old data in Ceph.
    """
    state = ports.state()
    disks = disks_of(state, vm)
    if all(capabilities_of(state, volume.location.pool).files for volume in disks[1:]):
        return
    await ports.pools.require_own(disk for disk in disks if disk.location.pool in state.pools)
    with suppress(BlixardError):  # A missing or damaged disk must not block the deletion.
        for chain in await ports.backend.chains(vm.uuid):
            await ports.backend.delete_chain(vm.uuid, chain)
