"""Copies a disk into a backup store, block by block.

An interrupted copy can be resumed. The resumed copy reads the remaining blocks, plus the blocks
that a dirty bitmap reports as changed in the meantime. In the store, a block list holds the digests
of 256 consecutive blocks.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from blixard.backups import contents
from blixard.backups.contents import HashedBlocks
from blixard.backups.manifest import LIST_BLOCKS, StoredContent
from blixard.backups.packs import CHUNK_BYTES
from blixard.backups.store_handle import StoreHandle
from blixard.backups.store_io.tasks import (
    TASK_CHUNKS,
    DropBlocks,
)
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.checkpoints import (
    BLOCK_BYTES,
    DiskReader,
    Extent,
    LentConnection,
)

assert BLOCK_BYTES == CHUNK_BYTES, "the format stores one chunk per block"

_RUN = re.compile(f"1{{1,{TASK_CHUNKS}}}")


class DiskCopy:
    """The stored part of a disk, and the dirty blocks that still have to be copied.

    :param previous: the disk in the previous backup, on which an incremental backup builds; None
        for a full backup.
    """

    def __init__(self, previous: StoredContent | None) -> None:
        self._size_bytes = None if previous is None else previous.size_bytes
        self._lists = {} if previous is None else dict(previous.lists)
        # Maps the index of a block list to two bitmaps: the blocks that must be read, and the
        # blocks that contain only zeros.
        self._dirty: dict[int, tuple[int, int]] = {}
        self.incremental = previous is not None

    @property
    def content(self) -> StoredContent:
        """The stored disk. Valid only when no block is dirty."""
        assert self._size_bytes is not None
        assert not self._dirty
        return StoredContent(self._size_bytes, dict(self._lists))

    @property
    def dirty_lists(self) -> list[int]:
        """The indexes of the block lists that have dirty blocks."""
        return sorted(self._dirty)

    @property
    def dirty_bytes(self) -> int:
        """The number of bytes still to read."""
        return sum(data.bit_count() for data, _ in self._dirty.values()) * BLOCK_BYTES

    def add_changes(self, reader: DiskReader, base_bytes: int) -> None:
        """Add the blocks that `reader` reports as changed to the dirty blocks.

        :param base_bytes: the virtual size of the disk's base image, or any larger number.
        """
        old, size = self._size_bytes, reader.size_bytes
        self._size_bytes = size
        if not reader.incremental or old is None or old > size:
            self._lists, self._dirty, self.incremental = {}, {}, False
            # An incremental reader reports only changes. Here there is no stored disk to apply them
            # to, or the disk has shrunk, so the complete disk must be read.
            if reader.incremental:
                self._mark_dirty(Extent(0, size))
        elif old < size and old % BLOCK_BYTES:  # the last block has grown
            self._mark_dirty(Extent(old - old % BLOCK_BYTES, 1))
        for extent in reader.extents:
            if reader.incremental or not extent.zero:
                self._mark_dirty(extent)
            elif extent.offset < base_bytes:
                # Beyond the base image, a block that a full backup omits reads as zeros anyway.
                length = min(extent.length, base_bytes - extent.offset)
                self._mark_dirty(extent._replace(length=length))

    def dirty_extents(self) -> list[Extent]:
        """Return the blocks that are still to read. Slow for a large disk."""
        return [
            Extent((list_index * LIST_BLOCKS + first) * BLOCK_BYTES, count * BLOCK_BYTES)
            for list_index, (data, _) in self._dirty.items()
            for first, count in _runs(data)
        ]

    async def copy_dirty(
        self,
        list_index: int,
        reader: DiskReader,
        handle: StoreHandle,
        on_read: Callable[[int], None],
    ) -> None:
        """Copy the dirty blocks of one block list. If interrupted, all of them stay dirty."""
        data, zeros = self._dirty[list_index]
        ranges = {}
        for first, count in _runs(data):
            offset = (list_index * LIST_BLOCKS + first) * BLOCK_BYTES
            ranges[first] = offset, min(count * BLOCK_BYTES, reader.size_bytes - offset)
        old = self._lists.get(list_index, "")
        with reader.lend() as connection:
            blocks = await _start_hashing(handle, reader, connection, ranges)
            new = await handle.run(
                lambda store: contents.update_block_list(store.chunks, old, blocks, zeros)
            )
        await reader.release([Extent(*each) for each in ranges.values()])
        self._lists[list_index] = new
        del self._dirty[list_index]
        read_bytes = sum(length for _, length in ranges.values())
        on_read(read_bytes)
        # Wait after the copy, so that a session makes progress even if it is preempted meanwhile.
        await current_job().advance(read_bytes)

    def _mark_dirty(self, extent: Extent) -> None:
        block, end = (
            extent.offset // BLOCK_BYTES,
            -(-(extent.offset + extent.length) // BLOCK_BYTES),
        )
        while block < end:
            list_index, first = divmod(block, LIST_BLOCKS)
            count = min(end - block, LIST_BLOCKS - first)
            bits = ((1 << count) - 1) << first
            data, zeros = self._dirty.get(list_index, (0, 0))
            if extent.zero:
                self._dirty[list_index] = (data & ~bits, zeros | bits)
            else:
                self._dirty[list_index] = (data | bits, zeros & ~bits)
            block += count


async def drop_interrupted_reads(handle: StoreHandle) -> None:
    """Free the blocks that interrupted calls of `copy_dirty` have left in the IO process."""
    await handle.run(lambda store: store.directory.pipeline.run(DropBlocks()))


async def _start_hashing(
    handle: StoreHandle,
    reader: DiskReader,
    connection: LentConnection | None,
    ranges: dict[int, tuple[int, int]],
) -> list[HashedBlocks]:
    if connection is not None:
        return await handle.run(lambda store: contents.hash_disk(store.chunks, connection, ranges))
    runs = {first: await reader.read(*each) for first, each in ranges.items()}
    return await handle.run(lambda store: contents.hash_data(store.chunks, runs))


def _runs(bits: int) -> Iterator[tuple[int, int]]:
    """Yield (first block, number of blocks) for each run of set bits.

    A run that is too long for a single read is split.
    """
    for match in _RUN.finditer(f"{bits:b}"[::-1]):
        yield match.start(), len(match[0])
