"""Stores the disk files of a VM from another hypervisor. A dry run only inspects them."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from blixard.foreign_vms.machine import MachineFile, sanitize
from blixard.foreign_vms.upload import DiskSample
from blixard.hypervisor.disks.flatten import flatten
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats import containers, foreign
from blixard.images.formats import detect as formats
from blixard.images.formats.containers import SourceFormat
from blixard.images.importing.checksums import ImportOptions
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.services.base.node_context import NodeContext
from blixard.services.importing.spool import open_spool

_READABLE_MODE = 0o644


def apparent_format(part: MachineFile, head: bytes) -> str:
    """Return the format that the first bytes of a raw disk resemble.

    Return '' if the bytes resemble no other format, or if the disk is not declared as raw. A guest
    can write any bytes to the start of its raw disk, so the apparent format must never decide how
    the disk is read.
    """
    if part.format != ImageFormat.RAW:
        return ""
    source_format = containers.recognise(head, declared_raw=True)
    return formats.apparent_format(head) or (
        "" if source_format is SourceFormat.RAW else source_format.value
    )


async def store_disk(
    node_ctx: NodeContext, part: MachineFile, size: int, head: bytes, content: AsyncIterator[bytes]
) -> StoredImage:
    """Put a disk into the image store, which validates and converts untrusted files.

    :param head: the first `formats.HEADER_BYTES` of `content`.
    """
    with _errors_with_file_name(part):
        if apparent_format(part, head):
            return await _store_as_qcow2(node_ctx, size, content)
        upload = await node_ctx.images.begin(
            size=size, declared_format=_declared_format(part), options=ImportOptions()
        )
        async with upload:
            async for data in content:
                await upload.write(data)
            return await upload.commit()


async def copy_to_file(
    node_ctx: NodeContext, stored: StoredImage, fd: int, target_format: ImageFormat
) -> None:
    """Write a stored image to an empty file."""
    size, format_ = stored.virtual_size_bytes, stored.format.value
    async with node_ctx.images.hold(stored.sha256) as path:
        await flatten(
            path,
            size,
            fd,
            format_=format_,
            is_own_disk=True,
            target_format=target_format.value,
        )


def inspect_disk(part: MachineFile, sample: DiskSample) -> int:
    """Apply the checks of `store_disk` that need only the file's headers.

    :returns: the disk's virtual size, or 0 if the sample does not reveal it.
    :raises BlixardError: INVALID_ARGUMENT if the headers show that `store_disk` would reject the
        disk.
    """
    head = sample.head[: formats.HEADER_BYTES]
    with _errors_with_file_name(part):
        if part.format == ImageFormat.RAW:
            return formats.probe(b"", sample.size).virtual_size_bytes
        source_format = containers.recognise(head)
        if source_format is SourceFormat.RAW and foreign.is_fixed_vhd(sample.tail, sample.size):
            return sample.size - foreign.SECTOR_BYTES
        if source_format in containers.STORED:
            return formats.probe(
                head, sample.size, declared=_declared_format(part)
            ).virtual_size_bytes
        if source_format in containers.CONVERTED:
            with suppress(_NotSampled):
                foreign.check_standalone(
                    source_format, lambda *where: _read_sample(sample, *where), sample.size
                )
                return foreign.vmdk_capacity(head) if source_format is SourceFormat.VMDK else 0
    return 0


class _NotSampled(Exception):
    """Raised if a check needs bytes outside the sample, which has only the file's start and end."""


def _read_sample(sample: DiskSample, offset: int, count: int) -> bytes:
    tail_offset = sample.size - len(sample.tail)
    if offset >= tail_offset:
        return sample.tail[offset - tail_offset :][:count]
    if offset >= len(sample.head):
        raise _NotSampled
    return sample.head[offset : offset + count]


async def _store_as_qcow2(
    node_ctx: NodeContext, size: int, content: AsyncIterator[bytes]
) -> StoredImage:
    """Convert a raw disk to qcow2 and store it.

    The image store would reject the raw file, because its first bytes resemble another format.
    """
    async with open_spool(node_ctx) as wrapped:
        async with open_spool(node_ctx) as raw:
            await raw.fill(content)
            with raw.translate_errors():
                # The sandboxed qemu-img must be able to read the file. The file is unlinked, so
                # other users cannot open it even with this mode.
                os.fchmod(raw.fd, _READABLE_MODE)
            source = Path(f"/proc/self/fd/{raw.fd}")
            await flatten(
                source,
                size,
                wrapped.fd,
                format_="raw",
                is_own_disk=True,
            )
        return await node_ctx.images.import_fd(wrapped.fd, declared_format=ImageFormat.QCOW2.value)


def _declared_format(part: MachineFile) -> str:
    return part.format if part.format in tuple(ImageFormat) else ""


@contextmanager
def _errors_with_file_name(part: MachineFile) -> Iterator[None]:
    """Add the file's name to the image store's errors."""
    try:
        yield
    except BlixardError as error:
        if error.field not in {"source", "format", "size"}:
            raise
        message = f"{sanitize(part.file_name)} ({part.label}): {error.message}"
        raise BlixardError(error.code, message, retry_after=error.retry_after) from error
