"""Reads a VM archive as a stream, in bounded memory, and rejects unexpected content."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator

from blixard.foreign_vms import sparse_upload
from blixard.foreign_vms.machine import sanitize
from blixard.foreign_vms.tar_headers import HeaderParser, Kind
from blixard.model.formats.vm_archive import (
    BLOCK_BYTES,
    DISKS,
    END,
    MANIFEST,
    MANIFEST_MAX,
    SUMS,
    SUMS_MAX,
    Manifest,
    padding,
    read_header,
    read_manifest,
    read_sums,
    refused,
)
from blixard.model.syntax.validate import shown

RECORD_BYTES = 20 * BLOCK_BYTES
"""The size of a tar(1) record. tar pads the last record of an archive with zeros."""
PADDING_BYTES_MAX = 4 << 20


class ArchiveReader:
    """A sequential reader for tar archives.

    For a Blixard archive, call `read_manifest`, `read_disk` and `check_end`, once each and in this
    order. For another hypervisor's archive, call `next_member` and then `read_member` or
    `stream_member` per file, and finally `skip_trailer`.

    Every method raises INVALID_ARGUMENT for unexpected content.
    """

    def __init__(self, body: AsyncIterator[bytes]) -> None:
        self._body = body
        self._buffer = bytearray()
        self._bytes_read = 0
        self._at_eof = False
        self._headers = HeaderParser()
        self.disk_name = ""
        self.disk_bytes = 0
        self.disk_sha256 = ""

    async def read_manifest(self) -> Manifest:
        """Read and return the manifest, and set the `disk_*` attributes."""
        sums = read_sums(await self._read_small_member(SUMS, SUMS_MAX))
        data = await self._read_small_member(MANIFEST, MANIFEST_MAX)
        if hashlib.sha256(data).hexdigest() != sums[MANIFEST]:
            raise refused(f"is damaged: the SHA-256 of {MANIFEST} does not match {SUMS}")
        manifest = read_manifest(data)
        self.disk_name, self.disk_bytes = await self._expect_header(*DISKS)
        if self.disk_name not in sums:
            raise refused(f"has no checksum for {self.disk_name} in {SUMS}")
        self.disk_sha256 = sums[self.disk_name]
        return manifest

    def read_disk(self) -> AsyncIterator[bytes]:
        """Yield the disk's bytes in order."""
        return self.stream_member(self.disk_name, self.disk_bytes)

    async def peek(self, count: int) -> bytes:
        """Return the next `count` bytes without consuming them; fewer only at the body's end."""
        while len(self._buffer) < count and (data := await self._next_part()) is not None:
            self._buffer += data
        return bytes(self._buffer[:count])

    async def read_remaining(self) -> AsyncIterator[bytes]:
        """Yield all bytes that have not been consumed yet."""
        yield bytes(self._buffer)
        self._buffer.clear()
        while (data := await self._next_part()) is not None:
            yield data

    async def expand_sparse(self) -> AsyncIterator[bytes]:
        """Yield the archive that a body in the encoding of `sparse_upload` contains."""
        await self._read_exactly(len(sparse_upload.MAGIC), "a header")
        expanded = bytearray()
        while await self.peek(1):
            header = await self._read_exactly(sparse_upload.HEADER.size, "a sparse record")
            zero_count, data_count = sparse_upload.HEADER.unpack(header)
            if not 0 < zero_count + data_count <= sparse_upload.RECORD_BYTES_MAX:
                raise refused("is damaged: a sparse record has an invalid length")
            expanded += bytes(zero_count)
            expanded += await self._read_exactly(data_count, "a sparse record")
            # One received part can stand for gigabytes, which must not hold up the event loop.
            await asyncio.sleep(0)
            if len(expanded) >= sparse_upload.RECORD_BYTES_MAX:
                yield bytes(expanded)
                expanded.clear()
        yield bytes(expanded)

    async def next_member(self) -> tuple[str, int] | None:
        """Return the next file's name and size, or None at the end. Skips directories and links."""
        # Some exporters leave out the blocks of zeros that end an archive.
        while any(await self.peek(BLOCK_BYTES)):
            kind, name, size = self._headers.parse(
                await self._read_exactly(BLOCK_BYTES, "a header")
            )
            if kind is Kind.FILE:
                return name, size
            if kind is Kind.EXTENSION:
                self._headers.add_extension(await self.read_member(name, size, size))
            else:
                async for _ in self.stream_member(sanitize(name), size):
                    pass
        return None

    async def stream_member(self, name: str, size: int) -> AsyncIterator[bytes]:
        """Yield the bytes of the member whose header was just read."""
        remaining = size
        while remaining:
            if not self._buffer:
                await self._fill_buffer(1, name)
            data = bytes(self._buffer[:remaining])
            del self._buffer[: len(data)]
            remaining -= len(data)
            yield data
        await self._skip_padding(size)

    async def read_member(self, name: str, size: int, limit: int) -> bytes:
        """Return the complete content of a member, which may have at most `limit` bytes."""
        if size > limit:
            raise refused(f"contains {name} with {size} bytes: the maximum is {limit}")
        data = await self._read_exactly(size, name)
        await self._skip_padding(size)
        return data

    async def skip_trailer(self) -> None:
        """Consume the padding that some programs append to an archive."""
        extra = 0
        while (data := await self._next_part()) is not None:
            extra += len(data)
            if extra > PADDING_BYTES_MAX:
                raise refused("has trailing data after its end")

    async def check_end(self) -> None:
        """Check that only the end-of-archive marker follows the disk."""
        if await self._read_exactly(len(END), "the end-of-archive marker") != END:
            raise refused(f"contains files other than {SUMS}, {MANIFEST} and {self.disk_name}")
        extra = bytes(self._buffer)
        while (data := await self._next_part()) is not None:
            extra += data
            if len(extra) > RECORD_BYTES:
                break
        if extra.strip(b"\0") or len(extra) > RECORD_BYTES:
            raise refused("has trailing data after its end")

    async def _next_part(self) -> bytes | None:
        """Return the next part of the body, or None at its end. Never reads past the end."""
        data = None if self._at_eof else await anext(self._body, None)
        self._at_eof = data is None
        self._bytes_read += len(data or b"")
        return data

    async def _read_small_member(self, name: str, limit: int) -> bytes:
        return await self.read_member(*await self._expect_header(name), limit)

    async def _expect_header(self, *expected_names: str) -> tuple[str, int]:
        name, size = read_header(await self._read_exactly(BLOCK_BYTES, " or ".join(expected_names)))
        if name not in expected_names:
            printable = shown(name.encode("utf-8", "replace").decode())
            raise refused(f"contains {printable} where {' or '.join(expected_names)} is expected")
        return name, size

    async def _skip_padding(self, size: int) -> None:
        await self.peek(padding(size))
        del self._buffer[: padding(size)]

    async def _read_exactly(self, count: int, name: str) -> bytes:
        await self._fill_buffer(count, name)
        data = bytes(self._buffer[:count])
        del self._buffer[:count]
        return data

    async def _fill_buffer(self, count: int, name: str) -> None:
        """Buffer at least `count` bytes."""
        if len(self._buffer) < count and len(await self.peek(count)) < count:
            raise refused(f"is truncated: it ends after {self._bytes_read} bytes, in {name}")
