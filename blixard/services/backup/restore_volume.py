"""Implements RestoreVmDisk, which restores one disk of a backup into a new volume.

The VM is not touched, and need not exist. The volume's file is complete before the command that
records the volume is proposed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from blixard.backups.manifest import Body, Content
from blixard.backups.packs import Damaged
from blixard.images.blobs.verify import Progress
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model import validate
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome
from blixard.model.vm_backup import VmBackup
from blixard.model.vm_backup_commands import NoteVmBackups
from blixard.model.volume import MIB, Volume, VolumeRecord
from blixard.services.audit.service import record_denied
from blixard.services.backup.restore_files import Unpacking, staged
from blixard.services.backup.selection import read_manifest, select, unusable
from blixard.services.base.context import Decision, Request
from blixard.services.base.generated_values import draw_uuid
from blixard.services.base.node_context import Core
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.progress import Finished, watched
from blixard.services.views import records as views


class VolumeRestoreService:
    """The handler. A root disk needs its image, which `arrivals` protects while it is read."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._arrivals = arrivals

    async def restore_vm_disk(
        self, ctx: Request, request: r.RestoreVmDiskRequest
    ) -> AsyncIterator[r.RestoreVmDiskProgress]:
        """Yield the progress, and then the volume."""
        if (known := ctx.repeated()) is not None:
            yield r.RestoreVmDiskProgress(
                volume=_view(ctx.core, request.volume), backup=known.memo.decode()
            )
            return
        ctx.check_level(c.INTEGRITY_LEVEL)
        ctx, backup, warnings = await select(ctx, request.store, request.name, request.backup)
        restore = partial(self._restore, _for_owner(ctx, request, backup), request, backup)
        items = watched(restore, name=f"restore a disk of {backup.name}", total_bytes=0)
        try:
            async with aclosing(items):
                async for item in items:
                    if isinstance(item, Finished):
                        yield r.RestoreVmDiskProgress(
                            volume=item.result, backup=backup.id, warnings=warnings
                        )
                    else:
                        yield r.RestoreVmDiskProgress(done_bytes=item[0], total_bytes=item[1])
        except Damaged as error:
            raise unusable(backup.id, backup.name, f"the backup {error}") from error

    async def _restore(
        self, ctx: Request, request: r.RestoreVmDiskRequest, backup: VmBackup, progress: Progress
    ) -> Volume:
        core = ctx.core
        async with core.backups.visit(backup.store) as visit:
            body = (await read_manifest(visit, backup)).body
            content = _content(body, backup, request.disk)
            record = VolumeRecord(
                name=request.volume,
                uuid=draw_uuid(core.random),
                node=core.node,
                size_mib=max(1, -(-content.size_bytes // MIB)),
            )
            if record.name in core.machine.state.volumes:
                message = f"the volume name {record.name} is already in use: choose another name"
                raise BlixardError(Code.ALREADY_EXISTS, message, field="volume")
            foreseen = ctx.rehearse(c.CreateVolume(volume=record)).volumes[record.name]
            unpacking = Unpacking(core, visit, body, progress)
            await unpacking.check([content] if request.disk else [content, body.image.content])
            if request.dry_run:
                return replace(views.volume(foreseen, None), uuid="")
            async with staged(core, draw_uuid(core.random)) as stage:
                if request.disk:
                    await unpacking.volume(stage.staging, record.uuid, content)
                else:
                    async with self._arrivals.importing():
                        await unpacking.root_as_volume(stage.staging, record.uuid)
                    await self._arrivals.forgotten()  # the volume does not depend on the image
                await stage.commit(partial(_commit, ctx, record, backup))
                await stage.keep_only_volumes()
        return _view(core, record.name)


async def _commit(ctx: Request, record: VolumeRecord, backup: VmBackup) -> Outcome | None:
    """Record the volume. A note comes first, because the command does not name the backup."""
    await ctx.note(
        NoteVmBackups(
            action="read",
            store=backup.store,
            name=backup.name,
            tenant=backup.tenant,
            backups=(backup.id,),
        )
    )
    decision = Decision(body=c.CreateVolume(volume=record), memo=backup.id.encode())
    return await ctx.commit(lambda _: decision)


def _for_owner(ctx: Request, request: r.RestoreVmDiskRequest, backup: VmBackup) -> Request:
    """Return a context in which a new volume gets the requested tenant, or else the backup's."""
    tenant, principal = request.tenant or backup.tenant, ctx.call.principal
    validate.tenant(tenant)
    if principal.tenants and tenant not in principal.tenants:
        message = f"{principal.describe()} may act only for {', '.join(principal.tenants)}"
        error = BlixardError(Code.PERMISSION_DENIED, message, field="tenant")
        record_denied(ctx.core, ctx.call, error)
        raise error
    return replace(ctx, call=replace(ctx.call, request=replace(request, tenant=tenant)))


def _content(body: Body, backup: VmBackup, disk: str) -> Content:
    """Return the content of a backup's volume by name, or of the root disk for an empty name."""
    if not disk:
        return body.root
    for volume in body.volumes:
        if volume.name == disk:
            return volume.content
    raise BlixardError(
        Code.NOT_FOUND,
        f"backup {backup.id} of {backup.name} has no volume {disk} (volumes: "
        f"{', '.join(backup.volumes) or 'none'}). To restore the root disk, omit the disk",
        field="disk",
    )


def _view(core: Core, name: str) -> Volume:
    if (record := core.state.volumes.get(name)) is None:
        raise BlixardError(
            Code.NOT_FOUND, f"volume {name} was restored, but has since been deleted"
        )
    return views.volume(record, core.state.volume_holder(name))
