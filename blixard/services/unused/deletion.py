"""Deletes the data of an entry."""

from __future__ import annotations

from contextlib import suppress

from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.trash import TrashKind, TrashState, audit_fields
from blixard.model.vm_recovery import DeleteOldDisk, OldDiskRecord
from blixard.reconcile.deletion import upkeep
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.guest_data import GuestData, Part, vm_disks
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.services.audit.service import record_local_change
from blixard.services.base.context import CallContext
from blixard.services.replication.last_copies import check_old_disk_deletion
from blixard.services.replication.old_disks import delete_old_disk
from blixard.services.unused import selection
from blixard.services.vm.deleted import purge_deleted_vm


async def delete_unused_data(
    ctx: CallContext, request: r.DeleteUnusedDataRequest
) -> r.DeleteUnusedDataReply:
    """Delete data at once, so that a full disk gains space, or move the data to the trash."""
    node_ctx, finder = ctx.node_ctx, selection.finder_for(ctx, request.node)
    async with node_ctx.gate.unrecorded_data_lock:
        selected = await selection.select(node_ctx, finder, request.id)
        if isinstance(selected, OldDiskRecord | DeletedVmRecord):
            return r.DeleteUnusedDataReply(paths=await _delete_recorded(ctx, request, selected))
        async with selection.locked(node_ctx, selected):
            paths = await run_uninterrupted(
                _delete_entry(ctx, finder, request, selected)
                if isinstance(selected, Entry)
                else _delete_orphan(ctx, finder, request, selected)
            )
    return r.DeleteUnusedDataReply(paths=paths)


async def _delete_recorded(
    ctx: CallContext, request: r.DeleteUnusedDataRequest, record: OldDiskRecord | DeletedVmRecord
) -> tuple[str, ...]:
    if request.to_trash:
        raise _not_for_the_trash()
    if isinstance(record, DeletedVmRecord):
        purge = r.PurgeDeletedVmRequest(record.vm.name, record.vm.uuid, request.dry_run)
        parts = vm_disks(ctx.node_ctx.disk_paths, record.vm).parts
        await purge_deleted_vm(selection.as_call_of(ctx, "VmService/PurgeDeletedVm", purge), purge)
        return tuple(part.path for part in parts)
    deletion = r.DeleteOldDiskRequest(record.id)
    ctx = selection.as_call_of(ctx, "NodeService/DeleteOldDisk", deletion)
    if request.dry_run:
        ctx.dry_run(DeleteOldDisk(id=record.id))
        await check_old_disk_deletion(ctx.node_ctx, record.id)
    else:
        await delete_old_disk(ctx, deletion)
    return record.paths


async def _delete_entry(
    ctx: CallContext, finder: Finder, request: r.DeleteUnusedDataRequest, entry: Entry
) -> tuple[str, ...]:
    node_ctx, view = ctx.node_ctx, entry.view(ctx.node_ctx.node)
    is_trashed = entry.state is TrashState.TRASHED
    for data in () if is_trashed else await finder.find_in_entry(entry):
        await _require_unprotected(finder, request, data)
    await upkeep.delete(node_ctx.gate, entry, to_trash=request.to_trash, dry_run=request.dry_run)
    if not (request.dry_run or (is_trashed and request.to_trash)):
        _audit(ctx, request, entry.id, audit_fields(view))
    return view.paths


async def _delete_orphan(
    ctx: CallContext, finder: Finder, request: r.DeleteUnusedDataRequest, data: UnrecordedData
) -> tuple[str, ...]:
    node_ctx, gate = ctx.node_ctx, ctx.node_ctx.gate
    if data.is_current_drive:
        message = (
            f"node {data.member} still expects the drive with {data.path}: move the drive back, "
            "accept another drive there, or remove that node"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
    await selection.require_unused(node_ctx, data, old_cluster_is_off=request.old_cluster_is_off)
    await _require_unprotected(finder, request, data)
    is_described = data.uuid and not data.former_root and data.kind is not DataKind.REPLICA
    if request.to_trash and not is_described:
        raise _not_for_the_trash()
    parts = [Part(data.path, data.pool, data.ref if is_described else None)]
    if data.vm_directory:
        parts.append(Part(data.vm_directory, "", DataRef(DataKind.VM, data.uuid)))
    kind = TrashKind.VM if selection.owns_domain(node_ctx, data) else TrashKind.DISK
    guest_data = GuestData(kind, data.uuid if kind is TrashKind.VM else data.id, tuple(parts))
    entry = await gate.trash.new_entry(guest_data, await gate.examine(guest_data, Cause.DISCARDED))
    await upkeep.delete(gate, entry, to_trash=request.to_trash, dry_run=request.dry_run)
    if not request.dry_run:
        _audit(ctx, request, data.id, (f"uuid={data.uuid}", f"path={data.path}"))
        with suppress(BlixardError):  # The data is gone, and the rest uses little space.
            await selection.forget(node_ctx, data)
    return data.paths


async def _require_unprotected(
    finder: Finder, request: r.DeleteUnusedDataRequest, data: UnrecordedData
) -> None:
    if not request.ignore_protection and selection.is_protected(data, await finder.describe(data)):
        message = (
            f"{data.path} belongs to a VM or volume that is protected against deletion: make sure "
            "that nobody needs the data, and confirm that with --ignore-protection"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="ignore_protection")


def _audit(
    ctx: CallContext, request: r.DeleteUnusedDataRequest, entry_id: str, fields: tuple[str, ...]
) -> None:
    # Two resources, because the log merges repeated calls on one resource into the first record.
    kind, outcome = ("trash", "trashed") if request.to_trash else ("unused", "deleted")
    record_local_change(ctx.node_ctx, ctx.call, f"{kind}/{entry_id}", (outcome, *fields))


def _not_for_the_trash() -> BlixardError:
    message = "only a refused deletion or an orphaned disk can be moved to the trash"
    return BlixardError(Code.FAILED_PRECONDITION, message, field="to_trash")
