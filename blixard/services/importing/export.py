"""Implements ExportVm, which streams a stopped VM as an archive.

`blixard.model.formats.vm_archive` defines the format.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import BinaryIO, cast

import msgspec
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host import nvram_tpm
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.read import ExtentReader
from blixard.images.blobs.verify import FileHasher, ProgressListener
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.formats import vm_archive as archive
from blixard.model.formats.boot_state import BootState
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.stored_spec import stored_spec
from blixard.model.vm import Firmware
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.progress import TaskResult, run_with_progress
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import node_blocker
from blixard.state.vm.clones import OFF_STATES, disk_in_use_blocker
from blixard.state.vm.firmware_state import (
    missing_parts,
    require_firmware,
)


async def export_vm(ctx: CallContext, request: r.ExportVmRequest) -> AsyncIterator[r.VmArchivePart]:
    """Stream the progress of flattening the root disk, followed by the archive.

    Flattening merges the disk with its base image. The result goes into an unlinked temporary file,
    so that nothing is left behind if the call fails. The export fails if the VM is started or
    deleted during that step.
    """
    node_ctx = ctx.node_ctx
    record = node_ctx.vm(request.name)
    if reason := vm_activities.blocker(
        node_ctx.state, record, Action.EXPORT
    ) or disk_in_use_blocker(record):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            reason,
            field="name",
            reason=vm_activities.error_reason(record),
        )
    if reason := vm_activities.wait_reason(node_ctx.state, record, Action.EXPORT) or node_blocker(
        node_ctx.state, record, record.node
    ):
        raise BlixardError(Code.UNAVAILABLE, reason, field="name", retry_after=1.0)
    boot_state = await _read_boot_state(node_ctx, record)
    require_firmware(record, missing_parts(record, boot_state), "exported")
    async with scratch_file(node_ctx) as file:
        items = run_with_progress(
            lambda progress: _flatten_disk(node_ctx, record, file.fileno(), progress),
            name=f"export {record.name}",
            total_bytes=record.disk_bytes,
        )
        disk: tuple[ImageFormat, str] | None = None
        async with aclosing(items):
            async for item in items:
                if isinstance(item, TaskResult):
                    disk = item.result
                else:
                    yield r.VmArchivePart(prepared_bytes=item[0])
        assert disk is not None, "the task yields its result or raises"
        head = partial(_archive_head, record, boot_state)
        async with aclosing(_archive_parts(node_ctx, head, file.fileno(), *disk)) as parts:
            async for part in parts:
                yield part


def _unnamed_file(directory: Path) -> BinaryIO:
    # The file is returned open, because the caller (`scratch_file`) closes it.
    return cast("BinaryIO", tempfile.TemporaryFile(dir=directory))


@asynccontextmanager
async def scratch_file(node_ctx: NodeContext) -> AsyncIterator[BinaryIO]:
    """Provide an empty, unlinked file in the directory that holds the VMs' disks."""
    with storage_errors(node_ctx.files.vms, "create a temporary file for the export"):
        file = await in_thread(
            partial(_unnamed_file, node_ctx.files.vms), undo=lambda created: created.close()
        )
    try:
        yield file
    finally:
        await in_thread(file.close)


async def _flatten_disk(
    node_ctx: NodeContext, record: VmRecord, fd: int, progress: ProgressListener
) -> tuple[ImageFormat, str]:
    """Write the flattened disk to an open file. Return its format and SHA-256 (hex)."""
    task = asyncio.current_task()
    assert task is not None

    async def on_progress(done: int, total: int) -> bool:
        progress(done, total)
        current = node_ctx.state.vms.get(record.uuid)
        return not task.cancelling() and current is not None and current.state in OFF_STATES

    async with node_ctx.images.hold(record.image_sha256):
        format_ = await node_ctx.hypervisor().export_disk(record.uuid, fd, on_progress)
    if format_ is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} was started or deleted during the export",
            field="name",
        )
    hasher = FileHasher(fd)
    with storage_errors(node_ctx.files.vms, "read the exported disk"):
        while await in_thread(hasher.step):
            progress(record.disk_bytes, None)
    return format_, hasher.hexdigest()


async def _archive_parts(
    node_ctx: NodeContext,
    head: Callable[[int, str, str], bytes],
    fd: int,
    format_: ImageFormat,
    sha256: str,
) -> AsyncGenerator[r.VmArchivePart, None]:
    """Yield the parts of the archive. The last part carries the archive's SHA-256."""
    now_ms, size = node_ctx.now_ms(), os.fstat(fd).st_size
    name = next(name for name, disk_format in archive.DISKS.items() if disk_format is format_)
    begin = head(now_ms, name, sha256) + archive.header(name, size, now_ms)
    end = bytes(archive.padding(size)) + archive.END
    total, hasher = len(begin) + size + len(end), hashlib.sha256()
    hasher.update(begin)
    yield r.VmArchivePart(data=begin, total_bytes=total)
    reader = ExtentReader(fd)
    while True:
        with storage_errors(node_ctx.files.vms, "read the exported disk"):
            extent = await in_thread(reader.next)
        if extent is None:
            break
        await in_thread(partial(_update_hash, hasher, extent.zeros, extent.data))
        yield r.VmArchivePart(zeros=extent.zeros, data=extent.data, total_bytes=total)
    hasher.update(end)
    yield r.VmArchivePart(data=end, total_bytes=total, sha256=hasher.hexdigest())


async def _read_boot_state(node_ctx: NodeContext, record: VmRecord) -> BootState:
    """Return the UEFI variables and the TPM state."""
    spec = record.spec
    file = node_ctx.files.vm(record.uuid).uefi_variables(secure_boot=spec.secure_boot)
    uefi = spec.firmware is Firmware.UEFI
    return BootState(
        variables=await in_thread(partial(nvram_tpm.read, file)) if uefi else b"",
        tpm=await node_ctx.hypervisor().read_tpm_state(record.uuid) if spec.tpm else b"",
    )


def _archive_head(
    record: VmRecord, state: BootState, now_ms: int, disk_name: str, disk_sha256: str
) -> bytes:
    # Leave out IP addresses and port forwards, which are specific to this cluster.
    nics = tuple(
        replace(nic, address=msgspec.UNSET, forwards=msgspec.UNSET) for nic in record.spec.nics
    )
    spec = stored_spec(
        replace(record.spec, image="", user_data="", cdrom="", drivers="", nics=nics)
    )
    manifest = archive.Manifest(
        kind=archive.KIND,
        version=archive.VERSION,
        spec=spec,
        created_at_ms=now_ms,
        layout=record.layout,
        boot_state=msgspec.UNSET if state == BootState() else state,
    )
    text = msgspec.json.format(msgspec.json.encode(manifest), indent=2) + b"\n"
    sums = archive.sums_text(hashlib.sha256(text).hexdigest(), disk_name, disk_sha256)
    return b"".join(
        archive.header(name, len(data), now_ms) + data + bytes(archive.padding(len(data)))
        for name, data in ((archive.SUMS, sums), (archive.MANIFEST, text))
    )


_ZEROS = bytes(1 << 20)


def _update_hash(hasher: hashlib._Hash, zeros: int, data: bytes) -> None:
    while zeros > 0:
        count = min(zeros, len(_ZEROS))
        hasher.update(memoryview(_ZEROS)[:count])
        zeros -= count
    hasher.update(data)
