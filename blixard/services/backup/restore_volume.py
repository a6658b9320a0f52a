"""Implements RestoreVmDisk, which restores one disk of a backup into a new volume.

The VM need not exist. If the requested name belongs to a lost volume, the new volume takes its
place. The volume's file is complete before the command that records the volume is proposed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups.manifest import label_of
from blixard.backups.packs import CorruptDataError
from blixard.hypervisor.bulk.budget import JobKind
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import OperationKind
from blixard.model.pool import stored_pool_name
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import Outcome
from blixard.model.syntax import validate
from blixard.model.vm_backup import VmBackup
from blixard.model.volume import MIB, Volume, VolumeRecord
from blixard.reconcile.backup.lost_disks import refresh_lost_disks
from blixard.reconcile.backup.operations import OperationRun
from blixard.services.backup.operations import (
    RestoreSteps,
    call_key,
    progress_items,
    restore_record,
)
from blixard.services.backup.restore_files import RestoreWriter
from blixard.services.backup.restore_firmware import restore_firmware_state
from blixard.services.backup.selection import (
    damaged_backup_error,
    disk_content,
    noticing_deletion,
    read_manifest,
    select_backup,
)
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.base.node_context import NodeContext
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.views import records as views
from blixard.state.pools.disks import new_location
from blixard.state.vm.lost_disks import is_volume_lost


class VolumeRestoreService:
    """The RestoreVmDisk handler.

    :param import_tracker: protects a root disk's base image while the restore reads it. The image
        may have no record, and a cleanup removes image files without a record.
    """

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._import_tracker = import_tracker

    async def restore_vm_disk(
        self, ctx: CallContext, request: r.RestoreVmDiskRequest
    ) -> AsyncIterator[r.RestoreVmDiskProgress]:
        """Yield the progress, and then the volume."""
        if request.firmware_state:
            yield await restore_firmware_state(ctx, request)
            return
        if (stored_outcome := ctx.stored_outcome()) is not None:
            yield r.RestoreVmDiskProgress(
                volume=_volume_view(ctx.node_ctx, request.volume),
                backup=stored_outcome.memo.decode(),
            )
            return
        ctx, backup, warnings, _ = await select_backup(
            ctx, request.store, request.name, request.backup, tenant=request.tenant
        )
        ctx = _with_volume_tenant(ctx, request, backup)
        assert isinstance(ctx.call.request, r.RestoreVmDiskRequest)
        kind, tenant = OperationKind.RESTORE_DISK, ctx.call.request.tenant
        record = replace(
            restore_record(ctx, kind, backup, name=request.name, tenant=tenant),
            volume=request.volume,
        )

        async def restore(run: OperationRun[Volume]) -> Volume:
            run.notes = warnings
            try:
                steps = RestoreSteps.of(ctx, run, record)
                return await self._restore(ctx, request, backup, steps)
            except CorruptDataError as error:
                raise damaged_backup_error(backup, backup.store, f"the backup {error}") from error

        run = ctx.node_ctx.backup_ports.operations.start(call_key(ctx), restore)
        items = progress_items(run, r.RestoreVmDiskProgress, detach=request.detach)
        async with aclosing(items):
            async for item in items:
                yield item
        yield r.RestoreVmDiskProgress(
            volume=run.task.result(), backup=backup.id, warnings=warnings, operation=run.operation
        )

    async def _restore(
        self,
        ctx: CallContext,
        request: r.RestoreVmDiskRequest,
        backup: VmBackup,
        steps: RestoreSteps,
    ) -> Volume:
        node_ctx, pool = ctx.node_ctx, stored_pool_name(request.pool)
        if (attached_vm := node_ctx.state.vm_by_volume(request.volume)) is not None:
            await refresh_lost_disks(node_ctx.backup_ports, attached_vm)
        if (lost := _lost_volume(node_ctx, request.volume)) is not None and not request.pool:
            pool = lost.location.pool
        async with (
            node_ctx.backup_ports.bulk.job(JobKind.RESTORE),
            node_ctx.backups.open_store(backup.store) as handle,
            noticing_deletion(handle, label_of(backup)),
        ):
            body = (await read_manifest(handle, backup)).body
            content = disk_content(body, backup, request.disk)
            record = VolumeRecord(
                name=request.volume,
                uuid=generate_uuid(node_ctx.random),
                node=node_ctx.node,
                size_mib=max(1, -(-content.size_bytes // MIB)),
                pool=pool or UNSET,
                file_location=new_location(node_ctx.state, pool),
            )
            planned_volume = ctx.dry_run(_command(ctx, record, backup)).volumes[record.name]
            writer = RestoreWriter(
                node_ctx, handle, body, steps.progress, [pool], steps.is_cancelled
            )
            await writer.check([content] if request.disk else [content, body.image.content])
            if request.dry_run:
                return replace(views.volume(planned_volume, None), uuid="")
            await steps.begin()
            async with writer.stage(generate_uuid(node_ctx.random), [record.uuid]) as stage:
                record = replace(record, uuid=stage.journal.volumes[0])
                if request.disk:
                    await writer.write_volume(stage, record.uuid, content, pool)
                else:
                    async with self._import_tracker.track_import():
                        await writer.write_root_as_volume(stage, record.uuid, pool)
                    await _report_image(node_ctx, body.image.sha256)
                    # The volume now has its own copy of the image's data. Request a cleanup of the
                    # image store, which removes the image unless a record refers to it.
                    await self._import_tracker.on_record_deleted()
                await steps.before_commit()
                await stage.commit(partial(_commit, ctx, record, backup))
                await stage.keep_only_volumes()
        return _volume_view(node_ctx, record.name)


async def _commit(ctx: CallContext, record: VolumeRecord, backup: VmBackup) -> Outcome | None:
    """Record the volume in the cluster state.

    The CreateVolume command does not name the backup, so a separate command first adds the backup's
    ID to the audit log.
    """
    await ctx.commit_preliminary(
        NoteVmBackups(
            action="read",
            store=backup.store,
            name=backup.name,
            tenant=backup.tenant,
            backups=(backup.id,),
        )
    )
    memo = backup.id.encode()
    return await ctx.commit(lambda _: Decision(body=_command(ctx, record, backup), memo=memo))


async def _report_image(node_ctx: NodeContext, sha256: str) -> None:
    """Record that this node has the backup's image, for which a surviving disk may be waiting."""
    if node_ctx.state.image_by_content(sha256) is not None:
        await node_ctx.image_ports.image_replicas.record(sha256)


def _lost_volume(node_ctx: NodeContext, name: str) -> VolumeRecord | None:
    volume = node_ctx.state.volumes.get(name)
    return volume if volume and is_volume_lost(volume, node_ctx.state.vm_by_volume(name)) else None


def _command(ctx: CallContext, record: VolumeRecord, backup: VmBackup) -> c.Body:
    """Return the command that creates the volume, or that puts it in the place of a lost volume."""
    if record.name not in ctx.node_ctx.state_machine.state.volumes:
        return c.CreateVolume(volume=record)
    if (lost := _lost_volume(ctx.node_ctx, record.name)) is None:
        message = f"the volume name {record.name} is already in use: choose another name"
        raise BlixardError(Code.ALREADY_EXISTS, message, field="volume", reason=Reason.NAME_IN_USE)
    for field, differs, requirement in (
        ("node", lost.node != record.node, f"on node {lost.node}"),
        ("pool", lost.location.pool != record.location.pool, "in its own pool"),
        ("tenant", lost.tenant != ctx.new_owner(), f"for tenant {lost.owner}"),
        ("disk", lost.size_mib < record.size_mib, f"from a disk of at most {lost.size_mib} MiB"),
    ):
        if differs:
            message = f"the lost volume {lost.name} can be restored only {requirement}"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field=field)
    return ReplaceLostDisk(uuid=lost.uuid, volume=lost.name, new_uuid=record.uuid, backup=backup.id)


def _with_volume_tenant(
    ctx: CallContext, request: r.RestoreVmDiskRequest, backup: VmBackup
) -> CallContext:
    """Return a context that sets a new volume's tenant: as requested, or as in the backup."""
    tenant = request.tenant or backup.tenant
    validate.tenant(tenant)
    return replace(ctx, call=replace(ctx.call, request=replace(request, tenant=tenant)))


def _volume_view(node_ctx: NodeContext, name: str) -> Volume:
    if (record := node_ctx.state.volumes.get(name)) is None:
        raise BlixardError(
            Code.NOT_FOUND, f"volume {name} was restored, but has since been deleted"
        )
    return views.volume(record, node_ctx.state.vm_by_volume(name))
