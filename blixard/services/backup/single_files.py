"""Implements BrowseVmBackup and ReadVmBackupFile, which read the files on a backup's disks."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from blixard.backups.browser.messages import Data, Done, Found
from blixard.backups.browser.process import run_browser
from blixard.backups.packs import CorruptDataError
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.vm_backup import VmBackup
from blixard.services.backup.selection import (
    damaged_backup_error,
    disk_content,
    read_manifest,
    select_backup,
)
from blixard.services.base.context import CallContext

_AUDITED_CHARACTERS_MAX = 256


async def browse_vm_backup(
    ctx: CallContext, request: r.BrowseVmBackupRequest
) -> r.BrowseVmBackupReply:
    """Describe a file in a backup, and list its entries if the file is a directory."""
    ctx, backup, warnings, _ = await select_backup(ctx, request.store, request.name, request.backup)
    async with aclosing(_read(ctx, request, backup)) as messages:
        found, done = await anext(messages), await anext(messages, None)
    if not isinstance(found, Found) or not isinstance(done, Done):
        raise BlixardError(Code.INTERNAL, "the file browser sent no listing")
    if done.omitted:
        warnings += (
            f"the directory is too large, so its last {done.omitted} entries are not listed: "
            "restore them by their paths, or restore the directory",
        )
    if not any(each.file_system for each in found.partitions if each.number == found.partition):
        warnings += (
            f"partition {found.partition} has no ext2, ext3, ext4, NTFS or FAT file system: "
            "choose another partition, or restore the disk and attach it to a VM",
        )
    return r.BrowseVmBackupReply(
        backup.id, found.partitions, found.partition, found.file, found.children, warnings
    )


async def read_vm_backup_file(
    ctx: CallContext, request: r.ReadVmBackupFileRequest
) -> AsyncIterator[r.VmBackupFilePart]:
    """Stream a file from a backup: its metadata, then its content, then the content's SHA-256.

    For a directory, the content is an archive of the directory.
    """
    ctx, backup, warnings, _ = await select_backup(ctx, request.store, request.name, request.backup)
    action = f"read {request.disk}:{request.partition or ''}:{request.path}"
    await ctx.commit_preliminary(
        NoteVmBackups(
            action[:_AUDITED_CHARACTERS_MAX], backup.store, backup.name, backup.tenant, (backup.id,)
        )
    )
    sha256 = hashlib.sha256()
    async with aclosing(_read(ctx, request, backup)) as messages:
        async for message in messages:
            if isinstance(message, Found):
                yield r.VmBackupFilePart(backup=backup.id, file=message.file)
            elif isinstance(message, Data):
                sha256.update(message.data)
                yield r.VmBackupFilePart(data=message.data)
            else:
                if message.omitted:
                    warnings += (
                        f"the archive omits special or unreadable files: {message.omitted}",
                    )
                yield r.VmBackupFilePart(sha256=sha256.hexdigest(), warnings=warnings)


async def _read(
    ctx: CallContext, request: r.BrowseVmBackupRequest | r.ReadVmBackupFileRequest, backup: VmBackup
) -> AsyncGenerator[Found | Data | Done, None]:
    stores = ctx.node_ctx.backups
    if stores.browser_slots.locked():
        busy = f"{ctx.node_ctx.node} is busy reading other files from backups: try again"
        raise BlixardError(Code.UNAVAILABLE, busy, retry_after=1.0)
    try:
        async with stores.browser_slots, stores.open_store(backup.store) as handle:
            body = (await read_manifest(handle, backup)).body
            messages = run_browser(
                handle,
                disk_content(body, backup, request.disk),
                None if request.disk else body.image,
                partition=request.partition,
                path=request.path or "/",
                wants_content=isinstance(request, r.ReadVmBackupFileRequest),
            )
            async with aclosing(messages):
                async for message in messages:
                    yield message
    except CorruptDataError as error:
        raise damaged_backup_error(backup, backup.store, f"the backup {error}") from error
