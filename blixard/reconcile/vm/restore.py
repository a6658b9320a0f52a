"""The first step of a VM that is restored from a backup: moving its staged files into place."""

from __future__ import annotations

from functools import partial

from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host.files import file_errors
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.backup_commands import VmRestored
from blixard.model.replicated.records import Restoring, VmRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.deletion import guest_data, keeping
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.pools.foreign_snapshots import retire_copy
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.live_copy_files import copied_disks, keep_replaced_files
from blixard.reconcile.vm.pool_files import images_to_keep
from blixard.state.pools.disks import disks_of, root_disk
from blixard.state.replication.old_disk_contents import disk_pools


async def install_restored_files(ports: ReconcilePorts, record: VmRecord) -> None:
    """Replace the VM's files and propose `VmRestored`. Safe to repeat after a crash.

    :raises BlixardError: FAILED_PRECONDITION if the staged files are gone. The old files then stay.
    """
    restoring, files = record.restoring, ports.files(record.uuid)
    assert restoring is not UNSET
    staging = Staging(files.directory.parent, restoring.id)
    # A VM that is being deleted may have lost its pool. Its staged files are removed as leftovers.
    has_pool = not record.location.pool or record.location.pool in ports.state().pools
    if has_pool:
        await ports.pools.require_own([root_disk(record)])
    with file_errors("cannot move the restored files into place"):
        if has_pool and await in_thread(staging.is_awaiting_handover):
            replaced = guest_data.vm_disks(ports.pools.paths, record)
            await ports.gate.admit(replaced, Cause.ORDERED, ends_guest=True)
            if record.live_copy:
                await keep_replaced_files(ports, record, record.live_copy)
            elif restoring.former and not await in_thread(staging.has_kept_former_disks):
                await _keep_former_disks(ports, record, restoring.former)
                await in_thread(staging.note_former_disks_kept)
            await ports.backend.undefine(record.uuid, str(files.directory))
            if staged := await in_thread(staging.root_image):
                await _install_root_image(ports, record, staged)
            await in_thread(partial(staging.hand_over, files))
        complete = await in_thread(partial(staging.was_handed_over, files))
    if not complete and not record.deleting:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the restored files in {staging.files.directory} are missing: delete {record.name}, "
            "and restore it again",
        )
    if record.live_copy and not record.deleting:
        await ports.pools.require(disks_of(ports.state(), record))
        await create_if_empty_base(ports.images.path(record.image_sha256))
        for disk in copied_disks(ports, record):
            await ports.backend.create_live_overlay(disk)
    for uuid in () if record.live_copy else _volumes_to_discard(ports, restoring):
        await ports.volumes.discard(uuid, with_shared=restoring.host_is_off is not True)
    await ports.propose(VmRestored(uuid=record.uuid))


async def _keep_former_disks(ports: ReconcilePorts, vm: VmRecord, plan: OldDiskRecord) -> None:
    await ports.gate.trash.remove_domain(vm.uuid)
    moves = keeping.former_disks(ports.pools.paths, plan, vm.uuid)
    # The restored root disk takes the path of the former one in its pool.
    await ports.gate.keep(plan, moves, ports.propose, required_pool=vm.location.pool)


def _volumes_to_discard(ports: ReconcilePorts, restoring: Restoring) -> list[str]:
    """Omit a volume that could not be kept, because its pool may respond again at any time."""
    if not restoring.former:
        return list(restoring.volumes)
    old_disk = ports.state().old_disks.get(restoring.former.id)
    kept = disk_pools(ports.state(), old_disk) if old_disk else {}
    return [uuid for uuid, name in restoring.former.volumes.items() if name in kept]


async def _install_root_image(ports: ReconcilePorts, record: VmRecord, staged: str) -> None:
    """Replace the root disk in an RBD pool with the staged disk, unless that has been done."""
    disk, driver = str(ports.pools.paths.files(record).disk), ports.backend.storage(staged)
    if await driver.exists(staged):
        await retire_copy(ports.backend, ports.pools.paths, record.location.pool, disk)
        await driver.remove_root_disk(disk)
    await driver.rename(staged, disk)
    await driver.remove_unused_bases(disk, images_to_keep(ports.state(), record.location.pool))
