"""Checks the files of a live copy, and keeps the files of the VM that the copy replaces.

The replaced files become a staging directory, so a cancellation is an ordinary restore from there.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.live_copy import LiveDisk
from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host import capture_markers
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.live_disks import has_overlay
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import MIB
from blixard.reconcile.deletion import guest_data, keeping
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.domain import build_overlay
from blixard.reconcile.vm.migration_files import keep_replica
from blixard.state.pools.disks import disks_of


def copied_disks(ports: ReconcilePorts, vm: VmRecord) -> list[LiveDisk]:
    """Return the disks of the VM's live copy, with the root disk first."""
    assert vm.live_copy is not UNSET
    root = build_overlay(vm, ports.pools.paths.files(vm), ports.images.path(vm.image_sha256))
    paths = ports.pools.paths.disks(vm)
    return [
        LiveDisk(root.path, vm.disk_bytes, root),
        *(
            LiveDisk(str(paths[disk.volume]), disk.size_mib * MIB, read_only=disk.read_only)
            for disk in vm.spec.disks
            if disk.volume in vm.live_copy.volumes
        ),
    ]


async def keep_replaced_files(ports: ReconcilePorts, vm: VmRecord, copy: LiveCopy) -> None:
    """Move the files of a replaced VM aside. Safe to repeat. Raises OSError."""
    files = ports.files(vm.uuid)
    staging = Staging(files.directory.parent, copy.replaced_id)
    if not (copy.replaced or copy.is_takeover) or await in_thread(staging.is_awaiting_handover):
        return
    await in_thread(partial(make_directory, files.directory))
    if tpm := await ports.backend.read_tpm_state(vm.uuid):
        await in_thread(partial(write_private, files.tpm_state, tpm))
    await ports.backend.undefine_keeping_files(vm.uuid, str(files.directory))
    layout, pool = ports.pools.paths.layout, (copy.replaced or vm.location).pool
    # A lost pool must not prevent the restore. The disks in such a pool stay where they are.
    volumes = {
        volume.uuid: layout(volume.location.pool)
        for volume in (copy.replaced.volumes if copy.replaced else ())
        if not await ports.pools.blocker([volume.location.pool])
    }
    is_lost = pool != vm.location.pool and await ports.pools.blocker([pool])
    await in_thread(partial(staging.take_over, files, layout("" if is_lost else pool), volumes))


async def check_origin(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Raise unless the VM's files belong to the recorded copy, which a restored state may break."""
    assert vm.live_copy is not UNSET
    files = ports.files(vm.uuid)
    staging = Staging(files.directory.parent, vm.live_copy.id)
    if not await in_thread(partial(staging.was_handed_over, files)):
        message = f"the files in {files.directory} do not belong to this live copy"
        raise BlixardError(Code.FAILED_PRECONDITION, message)


async def needs_data(ports: ReconcilePorts, vm: VmRecord, disks: Sequence[LiveDisk]) -> bool:
    """Return whether the source has yet to be copied.

    The files decide, because a restored state can list a copy that has finished long ago.
    """
    await ports.pools.require(disks_of(ports.state(), vm))
    if not await in_thread(lambda: any(has_overlay(disk.path) for disk in disks)):
        return False
    await check_origin(ports, vm)
    return not await in_thread(ports.files(vm.uuid).copied_note.exists)


async def check_complete(ports: ReconcilePorts, vm: VmRecord, disks: Sequence[Path]) -> None:
    """Delete the merge's rollback points, and raise if the replaced files are still needed."""
    assert vm.live_copy is not UNSET
    await keep_replica(ports, vm)
    replaced = Staging(ports.files(vm.uuid).directory.parent, vm.live_copy.replaced_id)
    for disk in disks if await in_thread(replaced.is_awaiting_handover) else ():
        if not await in_thread(disk.exists):
            raise BlixardError(Code.FAILED_PRECONDITION, f"the restored disk {disk} is missing")
    with file_errors("releasing the replaced files"):
        await in_thread(replaced.allow_cleanup)


async def clean_up(ports: ReconcilePorts, files: VmFiles, copy: LiveCopy) -> None:
    """Keep or remove the replaced files, and remove the notes of a finished copy.

    After a crash, the periodic cleanup of staging directories removes the replaced files.
    """
    recorded = {volume.uuid for volume in ports.state().volumes.values()}
    with file_errors("removing the files of a live copy"):
        for note in (files.copied_note, *map(files.copy_checkpoint, range(len(copy.volumes) + 1))):
            await in_thread(partial(note.unlink, missing_ok=True))
        replaced = Staging(files.directory.parent, copy.replaced_id)
        if copy.former:
            await in_thread(replaced.forget_disks)
            name = replaced.files.directory.name
            moves = keeping.former_disks(ports.pools.paths, copy.former, name)
            await ports.gate.keep(copy.former, moves, ports.propose)
            for move in moves:  # Nothing else would remove the marker of a volume without a record.
                if not (move.is_directory or await in_thread(move.source.exists)):
                    await in_thread(partial(capture_markers.remove, move.source))
        staged = await in_thread(partial(replaced.paths, recorded))
        data = guest_data.staged_restore(ports.pools.paths, replaced.id, staged)
        await ports.gate.admit(data, Cause.ORDERED)
        await in_thread(partial(replaced.discard, recorded))
