"""Restores a VM's lost TPM state or UEFI variables from a backup, and leaves the disks alone."""

from __future__ import annotations

from blixard.backups.manifest import label_of
from blixard.backups.packs import CorruptDataError
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated.firmware_state import (
    describe_parts,
)
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.lost_disks import refresh_lost_disks
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.scheduler.backup.restores import check_no_newer_replica
from blixard.services.backup.restore_files import RestoreWriter
from blixard.services.backup.selection import (
    damaged_backup_error,
    noticing_deletion,
    read_manifest,
    select_backup,
)
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.state.vm.firmware_state import (
    intact_parts,
    lost_firmware,
)


def check_restore_target(request: r.RestoreVmDiskRequest) -> None:
    """Require a request to name either a new volume or the firmware state."""
    if not (request.firmware_state or request.volume):
        raise invalid("volume", "must not be empty: give the new volume a name")
    for field in ("volume", "disk", "pool", "tenant", "node", "detach"):
        if request.firmware_state and getattr(request, field):
            raise invalid(field, "cannot be combined with firmware_state")


async def restore_firmware_state(
    ctx: CallContext, request: r.RestoreVmDiskRequest
) -> r.RestoreVmDiskProgress:
    """Replace the lost parts. The reply names no backup if nothing is lost."""
    if (stored_outcome := ctx.stored_outcome()) is not None:
        return r.RestoreVmDiskProgress(backup=stored_outcome.memo.decode())
    node_ctx = ctx.node_ctx
    await refresh_lost_disks(node_ctx.backup_ports, node_ctx.vm(request.name))
    vm = node_ctx.vm(request.name)
    if not (lost := lost_firmware(vm)):
        return r.RestoreVmDiskProgress()
    if vm.node != node_ctx.node:
        raise BlixardError(Code.UNAVAILABLE, f"node {vm.node} of VM {vm.name} is unreachable")
    ctx, backup, warnings, _ = await select_backup(
        ctx, request.store, request.name, request.backup, overwrites=vm
    )
    if not request.backup:
        check_no_newer_replica(vm, backup.created_at_ms)
    content = await _read(node_ctx, vm, backup)
    absent = [part for part in lost if part not in intact_parts(vm.spec, content)]
    if absent:
        message = (
            f"backup {backup.id} lacks {describe_parts(absent)} of this VM: give the ID of another "
            f"backup from 'blixard vm backup list {vm.name}'"
        )
        if len(absent) == len(lost):
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="backup")
        warnings = (*warnings, message)
    body = ReplaceLostDisk(uuid=vm.uuid, backup=backup.id, firmware_state=True)
    async with node_ctx.guest_ports().vm_locks.lock(vm.uuid):
        current = node_ctx.vm(request.name)
        if (current.uuid, current.node, current.spec) != (vm.uuid, vm.node, vm.spec):
            raise BlixardError(Code.CONFLICT, f"VM {vm.name} has changed meanwhile: try again")
        ctx.dry_run(body)  # Authorizes the change before any file is written.
        if not request.dry_run:
            files = FirmwareFiles(node_ctx.hypervisor(), node_ctx.files.vm(vm.uuid), vm)
            await files.replace(set(lost).difference(absent), content)
            await ctx.commit(lambda _: Decision(body=body, memo=backup.id.encode()))
    return r.RestoreVmDiskProgress(backup=backup.id, warnings=warnings)


async def _read(node_ctx: NodeContext, vm: VmRecord, backup: VmBackup) -> BootState:
    """Return the part of a backup's firmware state that fits the VM."""
    try:
        async with (
            node_ctx.backups.open_store(backup.store) as handle,
            noticing_deletion(handle, label_of(backup)),
        ):
            body = (await read_manifest(handle, backup)).body
            writer = RestoreWriter(node_ctx, handle, body, lambda done, total: None, ())
            content = await writer.read_boot_state(vm.spec)
    except CorruptDataError as error:
        raise damaged_backup_error(backup, backup.store, f"the backup {error}") from error
    # Variables from before Secure Boot have no keys, so the firmware would boot unsigned code.
    has_same_mode = bool(body.spec.get("secure_boot")) == vm.spec.secure_boot
    return content if has_same_mode else BootState(tpm=content.tpm)
