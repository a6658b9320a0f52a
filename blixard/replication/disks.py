"""Opens the disks of a replica and writes pieces to them.

A piece is the unit of transfer: some extents of one disk, with their data and a digest.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import CheckpointBackend, DiskWriter
from blixard.hypervisor.disks.overlay import read_header
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.replication.checksums import ChecksumFile
from blixard.replication.index import ROOT_DISK_KEY, ReplicaCheckpoint, checksum_file
from blixard.replication.pieces import Piece


class OpenDisks:
    """The disks of one checkpoint, each opened on first use."""

    def __init__(
        self, disks: ReplicaDisks, point: ReplicaCheckpoint, stack: AsyncExitStack
    ) -> None:
        self._disks = disks
        self._point = point
        self._stack = stack
        self._writers: dict[str, DiskWriter] = {}
        self._checksums: dict[str, ChecksumFile] = {}

    async def writer(self, key: str) -> DiskWriter:
        """Return the writer of a disk, creating or growing its file if necessary."""
        if key not in self._writers:
            point, disks = self._point, self._disks
            disk_file = point.disks[key]
            path, base = str(disks.directory / disk_file.file), None
            if key == ROOT_DISK_KEY:
                base = Overlay(
                    path=path,
                    base_path=str(disks.image_path(point.image)),
                    base_format=point.image_format,
                    size_bytes=disk_file.size_bytes,
                )
            opened = disks.backend.write_disk(path, disk_file.size_bytes, base=base)
            self._writers[key] = await self._stack.enter_async_context(opened)
            checksums = disks.open_checksums(point, key)
            self._checksums[key] = await self._stack.enter_async_context(checksums)
        return self._writers[key]

    async def write(self, piece: Piece, data: bytes | memoryview) -> None:
        """Write a piece to its disk, and record the checksums of its blocks."""
        writer = await self.writer(piece.disk)
        writes = (
            writer.zero(extent.offset, extent.length)
            if extent.zero
            else writer.write(extent.offset, part)
            for extent, part in piece.parts(data)
        )
        recording = in_thread(partial(_record_checksums, self._checksums[piece.disk], piece, data))
        # Wait for all writes before the file is closed, even if one fails.
        for result in await asyncio.gather(*writes, recording, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result


@dataclass(frozen=True)
class ReplicaDisks:
    """The disks in one replica directory. `image_path` maps an image's SHA-256 to its file."""

    directory: Path
    backend: CheckpointBackend
    image_path: Callable[[str], Path]

    @asynccontextmanager
    async def open_disks(self, point: ReplicaCheckpoint) -> AsyncIterator[OpenDisks]:
        """Open the disks. Writes are durable once the context exits without an error."""
        await create_if_empty_base(self.image_path(point.image))
        async with AsyncExitStack() as stack:
            yield OpenDisks(self, point, stack)

    @asynccontextmanager
    async def open_checksums(
        self, point: ReplicaCheckpoint, key: str
    ) -> AsyncIterator[ChecksumFile]:
        """Open a disk's checksums. They are durable once the context exits without an error."""

        def open_file() -> ChecksumFile:
            path = self.directory / checksum_file(point.disks[key].file)
            return ChecksumFile(path, self._image_bytes(point) if key == ROOT_DISK_KEY else 0)

        await create_if_empty_base(self.image_path(point.image))
        checksums = await in_thread(open_file, undo=ChecksumFile.close)
        try:
            yield checksums
            await in_thread(checksums.sync)
        finally:
            checksums.close()

    def _image_bytes(self, point: ReplicaCheckpoint) -> int:
        path = self.image_path(point.image)
        header = read_header(path) if point.image_format == "qcow2" else None
        return path.stat().st_size if header is None else header.size_bytes


def _record_checksums(checksums: ChecksumFile, piece: Piece, data: bytes | memoryview) -> None:
    for extent, part in piece.parts(data):
        checksums.record(extent, part)
