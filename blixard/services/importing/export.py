"""Implements ExportVm, which streams a stopped VM as an archive (`blixard.model.vm_archive`)."""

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
from blixard.images.blobs.verify import Progress, Rehash
from blixard.model import requests as r
from blixard.model import vm_archive as archive
from blixard.model.boot_state import BootState
from blixard.model.command import HARDWARE_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord
from blixard.model.stored_spec import stored_spec
from blixard.model.vm import Firmware
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.images.progress import Finished, watched
from blixard.state.vm.clones import OFF, why_not_cloned
from blixard.state.vm.permits import busy_reason, why_busy


async def export_vm(ctx: Request, request: r.ExportVmRequest) -> AsyncIterator[r.VmArchivePart]:
    """Stream the progress of flattening the disk, followed by the archive.

    The disk is flattened into an unnamed file, which disappears however the call ends. The export
    fails if the VM is started or deleted during that step.
    """
    core = ctx.core
    record = core.vm(request.name)
    if reason := why_busy(core.state, record) or why_not_cloned(record):
        raise BlixardError(
            Code.FAILED_PRECONDITION, reason, field="name", reason=busy_reason(record)
        )
    async with scratch(core) as file:
        items = watched(
            lambda progress: _put_together(core, record, file.fileno(), progress),
            name=f"export {record.name}",
            total_bytes=record.disk_bytes,
        )
        disk: tuple[ImageFormat, str] | None = None
        async with aclosing(items):
            async for item in items:
                if isinstance(item, Finished):
                    disk = item.result
                else:
                    yield r.VmArchivePart(prepared_bytes=item[0])
        assert disk is not None, "the task yields its result or raises"
        head = partial(_head, record, await _boot_state(core, record))
        async with aclosing(_parts(core, head, file.fileno(), *disk)) as parts:
            async for part in parts:
                yield part


def _nameless(directory: Path) -> BinaryIO:
    # `scratch` closes the file, also in a thread.
    return cast("BinaryIO", tempfile.TemporaryFile(dir=directory))


@asynccontextmanager
async def scratch(core: Core) -> AsyncIterator[BinaryIO]:
    """Provide an empty, unnamed file in the directory that holds the VMs' disks."""
    with storage_errors(core.files.vms, "create a temporary file for the export"):
        file = await in_thread(partial(_nameless, core.files.vms), undo=lambda made: made.close())
    try:
        yield file
    finally:
        await in_thread(file.close)


async def _put_together(
    core: Core, record: VmRecord, fd: int, progress: Progress
) -> tuple[ImageFormat, str]:
    """Write the flattened disk to an open file. Return its format and SHA-256 (hex)."""
    task = asyncio.current_task()
    assert task is not None

    async def proceed(done: int, total: int) -> bool:
        progress(done, total)
        now = core.state.vms.get(record.uuid)
        return not task.cancelling() and now is not None and now.state in OFF

    async with core.images.hold(record.image_sha256):
        format_ = await core.hypervisor().export_disk(record.uuid, fd, proceed)
    if format_ is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} was started or deleted during the export",
            field="name",
        )
    hashing = Rehash(fd)
    with storage_errors(core.files.vms, "read the exported disk"):
        while await in_thread(hashing.step):
            progress(record.disk_bytes, None)
    return format_, hashing.hexdigest()


async def _parts(
    core: Core, head: Callable[[int, str, str], bytes], fd: int, format_: ImageFormat, sha256: str
) -> AsyncGenerator[r.VmArchivePart, None]:
    """Yield the parts of the archive. The last part carries the archive's SHA-256."""
    now_ms, size = core.now_ms(), os.fstat(fd).st_size
    name = next(name for name, of in archive.DISKS.items() if of is format_)
    begin = head(now_ms, name, sha256) + archive.header(name, size, now_ms)
    end = bytes(archive.padding(size)) + archive.END
    total, hashed = len(begin) + size + len(end), hashlib.sha256()
    hashed.update(begin)
    yield r.VmArchivePart(data=begin, total_bytes=total)
    reader = ExtentReader(fd)
    while True:
        with storage_errors(core.files.vms, "read the exported disk"):
            extent = await in_thread(reader.next)
        if extent is None:
            break
        await in_thread(partial(_update, hashed, extent.zeros, extent.data))
        yield r.VmArchivePart(zeros=extent.zeros, data=extent.data, total_bytes=total)
    hashed.update(end)
    yield r.VmArchivePart(data=end, total_bytes=total, sha256=hashed.hexdigest())


async def _boot_state(core: Core, record: VmRecord) -> BootState:
    """Return the UEFI variables and TPM state; empty if older nodes could not import them."""
    spec = record.spec
    if core.state.level < HARDWARE_LEVEL:
        return BootState()
    file = core.files.vm(record.uuid).variables(secure_boot=spec.secure_boot)
    uefi = spec.firmware is Firmware.UEFI
    return BootState(
        variables=await in_thread(partial(nvram_tpm.read, file)) if uefi else b"",
        tpm=await core.hypervisor().tpm_of(record.uuid) if spec.tpm else b"",
    )


def _head(
    record: VmRecord, state: BootState, now_ms: int, disk_name: str, disk_sha256: str
) -> bytes:
    # Addresses are specific to this cluster. The rest is written in a form that older versions can
    # read, unless the spec uses newer features.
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
        boot_state=msgspec.UNSET if state == BootState() else state,
    )
    text = msgspec.json.format(msgspec.json.encode(manifest), indent=2) + b"\n"
    sums = archive.sums_text(hashlib.sha256(text).hexdigest(), disk_name, disk_sha256)
    return b"".join(
        archive.header(name, len(data), now_ms) + data + bytes(archive.padding(len(data)))
        for name, data in ((archive.SUMS, sums), (archive.MANIFEST, text))
    )


_ZEROS = bytes(1 << 20)


def _update(hashed: hashlib._Hash, zeros: int, data: bytes) -> None:
    while zeros > 0:
        count = min(zeros, len(_ZEROS))
        hashed.update(memoryview(_ZEROS)[:count])
        zeros -= count
    hashed.update(data)
