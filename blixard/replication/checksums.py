"""The checksum of each block of a replica's disk, in a sparse file. Every function blocks.

Block N has its checksum at byte ``16 * N``: the first 16 bytes of the block's BLAKE3 hash. A block
that is shorter than 64 KiB is padded with zeros before it is hashed. An entry of zeros means that
the block reads from the base image, or as zeros where there is no image. A hole in the file reads
as such entries. The file therefore grows with the disk's data and not with its virtual size.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from blake3 import blake3

from blixard.fileio.sparse import data_extents, write_all
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.host.files import PRIVATE_MODE

ENTRY_BYTES = 16
_NO_ENTRY = bytes(ENTRY_BYTES)
_ENTRIES_PER_WRITE = 1 << 16


def checksum(block: bytes | memoryview) -> bytes:
    """Return a block's checksum.

    A short last block is padded with zeros, so that its checksum stays valid if the disk grows.
    """
    return blake3(block).update(bytes(BLOCK_BYTES - len(block))).digest(ENTRY_BYTES)


ZERO_BLOCK_CHECKSUM = checksum(b"")


class ChecksumFile:
    """The open checksum file of one disk; it is created if it is missing.

    :param image_bytes: the virtual size of the disk's base image; 0 for a volume. Within the
        image's size, a block that was never written shows the image's data, so a zeroed block needs
        an entry. Beyond that size, a zeroed block needs no entry, because unwritten blocks read as
        zeros too.
    """

    def __init__(self, path: Path, image_bytes: int) -> None:
        self.image_bytes = image_bytes
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, PRIVATE_MODE)

    def record(self, extent: Extent, data: bytes | memoryview) -> None:
        """Record the checksums of a block-aligned write. `data` is empty for a zero extent."""
        first, end = _block_range(extent.offset, extent.length)
        if not extent.zero:
            starts = range(0, len(data), BLOCK_BYTES)
            self._write(first, b"".join(checksum(data[at : at + BLOCK_BYTES]) for at in starts))
            return
        image_end = max(first, min(end, _block_range(0, self.image_bytes)[1]))
        self._fill(first, image_end, ZERO_BLOCK_CHECKSUM)
        for start, stop in self._allocated_ranges(image_end, end):
            self._fill(start, stop, _NO_ENTRY)

    def read(self, offset: int, length: int) -> dict[int, bytes]:
        """Return the checksums in this range of the disk, by block offset."""
        checksums = {}
        for start, stop in self._allocated_ranges(*_block_range(offset, length)):
            entries = os.pread(self._fd, (stop - start) * ENTRY_BYTES, start * ENTRY_BYTES)
            for number, at in enumerate(range(0, len(entries), ENTRY_BYTES), start):
                if (entry := entries[at : at + ENTRY_BYTES]) != _NO_ENTRY:
                    checksums[number * BLOCK_BYTES] = entry
        return checksums

    def sync(self) -> None:
        """Make the entries durable."""
        os.fdatasync(self._fd)

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)

    def _allocated_ranges(self, first: int, end: int) -> Iterator[tuple[int, int]]:
        """Yield the ranges of block numbers whose entries are not in a hole of the file."""
        for start, stop in data_extents(self._fd, end * ENTRY_BYTES, first * ENTRY_BYTES):
            yield start // ENTRY_BYTES, -(-stop // ENTRY_BYTES)

    def _fill(self, first: int, end: int, entry: bytes) -> None:
        for start in range(first, end, _ENTRIES_PER_WRITE):
            self._write(start, entry * min(end - start, _ENTRIES_PER_WRITE))

    def _write(self, first: int, entries: bytes) -> None:
        write_all(self._fd, entries, first * ENTRY_BYTES)


def _block_range(offset: int, length: int) -> tuple[int, int]:
    return offset // BLOCK_BYTES, -(-(offset + length) // BLOCK_BYTES)
