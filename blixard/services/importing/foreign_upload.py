"""Detects the format of an ImportVm body, and presents the body as a plain tar stream.

An archive from another hypervisor has a description of the VM, such as an OVF file. An archive that
begins with this description is read as it arrives. Other archives are first written to a temporary
file: compressed archives, zip archives, and archives in which the description comes later.
Decompression runs in a sandboxed process, because a small input can make a decoder allocate
gigabytes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import NamedTuple

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms import detect, sparse_upload, tar_headers
from blixard.foreign_vms.machine import sanitize
from blixard.images.formats import containers
from blixard.images.formats.containers import SourceFormat
from blixard.images.importing.prepare import unpack_to_tar
from blixard.model.errors import BlixardError
from blixard.model.formats import vm_archive
from blixard.model.formats.vm_archive import refused
from blixard.services.base.node_context import NodeContext
from blixard.services.importing.archive_reader import ArchiveReader
from blixard.services.importing.spool import Spool, open_spool

_PREFIX_BYTES = 64 << 10
"""How many leading bytes of a tar archive are searched for its first regular file.

Directory and metadata entries can precede that file.
"""
_PACKED_FORMATS = containers.COMPRESSED | {SourceFormat.ZIP}


class VmDescription(NamedTuple):
    """The archive member that describes another hypervisor's VM."""

    name: str
    data: bytes


@asynccontextmanager
async def open_archive(
    node_ctx: NodeContext, body: AsyncIterator[bytes], unpack_slots: asyncio.Semaphore
) -> AsyncIterator[tuple[ArchiveReader, VmDescription | None]]:
    """Yield a reader for the archive, and the VM's description (None for an ExportVm archive).

    :param unpack_slots: limits how many archives are unpacked concurrently.
    :raises BlixardError: INVALID_ARGUMENT if the body is not a supported archive.
    """
    reader = ArchiveReader(body)
    if await reader.peek(len(sparse_upload.MAGIC)) == sparse_upload.MAGIC:
        reader = ArchiveReader(reader.expand_sparse())
        # The limits of decompression grow with the input's size, which omitted zeros would inflate.
        if tar_headers.first_member_name(await reader.peek(vm_archive.BLOCK_BYTES)) is None:
            raise refused("is sparse, and so must contain an uncompressed tar archive")
    start = await reader.peek(vm_archive.BLOCK_BYTES)
    form = _detect_format(start)
    if form not in _PACKED_FORMATS and _is_export(start):
        yield reader, None
    elif form is SourceFormat.TAR and _begins_with_description(await reader.peek(_PREFIX_BYTES)):
        member = await reader.next_member()
        assert member is not None, "the prefix contains the description"
        name, size = member
        data = await reader.read_member(sanitize(name), size, detect.DESCRIPTION_MAX)
        yield reader, VmDescription(name, data)
    else:
        async with open_spool(node_ctx) as archive:
            if form is SourceFormat.TAR:
                await archive.fill(reader.read_remaining())
            else:
                await _unpack(node_ctx, reader, form, archive, unpack_slots)
            yield (
                ArchiveReader(archive.read_all()),
                await in_thread(partial(_find_description, archive)),
            )


def _detect_format(start: bytes) -> SourceFormat:
    if tar_headers.first_member_name(start) is not None:
        return SourceFormat.TAR
    return containers.recognise(start, declared_raw=not start.startswith(b"PK"))


def _is_export(start: bytes) -> bool:
    """Return whether to read the body as an ExportVm archive.

    Unrecognized content also counts as such an archive, so that `ArchiveReader` reports the error.

    :raises BlixardError: INVALID_ARGUMENT if the body is a bare disk or a bare description.
    """
    if (name := tar_headers.first_member_name(start)) is not None:
        return name in {vm_archive.SUMS, vm_archive.MANIFEST}
    form = _detect_format(start)
    if form in _PACKED_FORMATS:
        raise refused(
            f"contains a {form} file, not a tar archive: unpack the file, and import its content"
        )
    if form is not SourceFormat.RAW or start[510:512] == b"\x55\xaa":
        raise refused(f"is a {form} disk, not a tar archive: {detect.BARE_DISK_REMEDY}")
    if b"Envelope" in start or b"<domain" in start:
        raise refused(
            "is only a VM description, not a tar archive: use tar to pack it together with its "
            "disks"
        )
    return True


def _begins_with_description(prefix: bytes) -> bool:
    def read(offset: int, count: int) -> bytes:
        return prefix[offset : offset + count]

    # Ignore the error that occurs if the prefix ends before the archive's first file.
    with suppress(BlixardError):
        for name, offset, size in tar_headers.members(read, len(prefix)):
            if name.lower().endswith(".xml"):  # OVAs also contain XML files that describe no VM
                return any(tag in read(offset, size) for tag in (b"<domain", b"Envelope"))
            return name.lower().endswith(detect.SUFFIXES)
    return False


async def _unpack(
    node_ctx: NodeContext,
    reader: ArchiveReader,
    form: SourceFormat,
    target: Spool,
    unpack_slots: asyncio.Semaphore,
) -> None:
    async with open_spool(node_ctx) as packed:
        await packed.fill(reader.read_remaining())
        async with unpack_slots:
            with target.translate_errors():
                check_space = partial(in_thread, target.check_free_space)
                await unpack_to_tar(packed.fd, form, target.fd, check_space)


def _find_description(archive: Spool) -> VmDescription | None:
    """Find the description in a complete archive; None for an ExportVm archive. Blocking."""
    if _is_export(archive.read(0, vm_archive.BLOCK_BYTES)):
        return None
    members = list(tar_headers.members(archive.read, archive.size()))
    for suffix in detect.SUFFIXES:
        for name, offset, size in members:
            if name.lower().endswith(suffix):
                return VmDescription(
                    name, archive.read(offset, min(size, detect.DESCRIPTION_MAX + 1))
                )
    names = sanitize(", ".join(member.name for member in members)) or "no files"
    raise refused(
        f"contains {names}: it has no VM description (.ovf, .conf or .xml), and does not begin "
        f"with {vm_archive.SUMS} as an archive from vm export does"
    )
