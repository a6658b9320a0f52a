"""Reads disks and files from a backup store with few requests. Every function blocks.

Each incremental backup scatters a disk's blocks over more packs. A whole disk is therefore read in
the order of the packs, and not in the order of its blocks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from blixard.backups import manifest
from blixard.backups.chunks import ChunkStore
from blixard.backups.manifest import LIST_BLOCKS, LIST_SPAN_BYTES, UNWRITTEN, ZEROS, StoredContent
from blixard.backups.pack_reader import TO_DAEMON, VERIFY_ONLY, Destination, IntactChunk
from blixard.backups.packs import CHUNK_BYTES, CorruptDataError
from blixard.backups.store_io.tasks import (
    Output,
)
from blixard.hypervisor.contract.checkpoints import Extent, LentConnection, LentFile

WINDOW_LISTS = 256
"""The number of block lists (4 GiB of a disk) whose reads are planned together."""
BATCH_BLOCKS = 64
_CACHED_LISTS = 2 * WINDOW_LISTS
_DAMAGED = "has chunks that are missing or damaged"


class Run(NamedTuple):
    """Consecutive blocks of one block list.

    `data` is None for zeros, and empty if the IO process has written the blocks to the disk.
    """

    offset: int
    length: int
    data: bytes | None

    @property
    def list_index(self) -> int:
        """The index of the block list."""
        return self.offset // LIST_SPAN_BYTES

    @property
    def bitmap(self) -> int:
        """The run's blocks within their block list."""
        count = -(-self.length // CHUNK_BYTES)
        return ((1 << count) - 1) << (self.offset % LIST_SPAN_BYTES // CHUNK_BYTES)


class WindowPlan(NamedTuple):
    """The offsets of each chunk of some block lists, and the extents that are not zeros."""

    offsets: dict[bytes, list[int]]
    extents: list[Extent]


def windows(content: StoredContent, first_list: int = 0) -> list[list[int]]:
    """Split the indexes of the block lists, from `first_list` on, into windows."""
    indexes = sorted(index for index in content.lists if index >= first_list)
    return [indexes[at : at + WINDOW_LISTS] for at in range(0, len(indexes), WINDOW_LISTS)]


class ContentReader:
    """The reads of one job. Methods raise `CorruptDataError` for missing or damaged data."""

    def __init__(self, chunks: ChunkStore) -> None:
        self._chunks = chunks
        self._lists: dict[bytes, bytes] = {}
        self._read_ahead: dict[bytes, bytes] = {}
        self._next_block = self._sequential_blocks = 0

    def data_bytes(self, content: StoredContent) -> int:
        """Check for known damage, and return roughly how many bytes are written and not zeros.

        Besides the block lists, only the chunks in packs that are marked as damaged are read.
        """
        blocks = 0
        for window in windows(content):
            doubtful: set[bytes] = set()
            for block_list in self._block_lists(content, window):
                referenced = manifest.referenced_chunks(block_list)
                doubtful |= self._chunks.doubtful(referenced)
                blocks += len(referenced)
            if sum(map(len, self._chunks.stream(list(doubtful), VERIFY_ONLY))) < len(doubtful):
                raise CorruptDataError(_DAMAGED)
        return min(blocks * CHUNK_BYTES, content.size_bytes)

    def plan_window(
        self, content: StoredContent, window: Sequence[int], skipped: dict[int, int] | None = None
    ) -> WindowPlan:
        """Find the written blocks of some block lists.

        :param skipped: a bitmap of the blocks to omit, by the index of their block list.
        """
        offsets: dict[bytes, list[int]] = {}
        ends: dict[int, int] = {}
        start, end, size = -1, -1, content.size_bytes
        for index, block_list in zip(window, self._block_lists(content, window), strict=True):
            bitmap = (skipped or {}).get(index, 0)
            for number, digest in enumerate(manifest.split_block_list(block_list)):
                offset = index * LIST_SPAN_BYTES + number * CHUNK_BYTES
                if digest != UNWRITTEN and offset < size and not bitmap >> number & 1:
                    offsets.setdefault(digest, []).append(offset)
                    if digest != ZEROS:
                        start = start if offset == end else offset
                        end = ends[start] = offset + CHUNK_BYTES
        return WindowPlan(offsets, [Extent(at, min(ends[at], size) - at) for at in ends])

    def read_window(
        self,
        content: StoredContent,
        plan: WindowPlan,
        disk: LentConnection | LentFile | None = None,
    ) -> Iterator[list[Run]]:
        """Yield the blocks in any order, in batches, and remove them from the plan.

        A batch has the data of at most `BATCH_BLOCKS` blocks.

        :param disk: the disk to which the IO process writes the data, instead of returning it.
        """
        offsets = plan.offsets
        if zeros := offsets.pop(ZEROS, None):
            yield _join_blocks(content, ((offset, None) for offset in zeros))
        destination = TO_DAEMON
        if disk is not None:
            number = self._chunks.directory.pipeline.attach_disk(disk)
            destination = Destination(Output.DISK, offsets, number, content.size_bytes)
        for chunks in self._chunks.stream(list(offsets), destination):
            blocks = sorted((at, chunks[digest]) for digest in chunks for at in offsets.pop(digest))
            for start in range(0, len(blocks), BATCH_BLOCKS):
                yield _join_blocks(content, blocks[start : start + BATCH_BLOCKS])
        if offsets:
            raise CorruptDataError(_DAMAGED)

    def read_span(self, content: StoredContent, list_index: int) -> bytes:
        """Return one part of a file: the bytes that are covered by one block list."""
        start = list_index * LIST_SPAN_BYTES
        span = bytearray(min(LIST_SPAN_BYTES, content.size_bytes - start))
        plan = self.plan_window(content, [list_index] if list_index in content.lists else [])
        for runs in self.read_window(content, plan):
            for offset, length, data in runs:
                if data is not None:
                    span[offset - start : offset - start + length] = data
        return bytes(span)

    def read_blocks(self, content: StoredContent, first: int, count: int) -> list[bytes | None]:
        """Return up to `count` consecutive blocks: None if unwritten, and b'' for zeros.

        The result stops at the end of the block list that covers block number `first`. Consecutive
        calls read ahead by as many blocks as they have returned.
        """
        index, position = divmod(first, LIST_BLOCKS)
        if index not in content.lists:
            return [None] * min(count, LIST_BLOCKS - position)
        entries = manifest.split_block_list(self._block_lists(content, [index])[0])[position:]
        ahead = self._sequential_blocks if first == self._next_block else 0
        blocks: dict[bytes, bytes | None] = {UNWRITTEN: None, ZEROS: b"", **self._read_ahead}
        if not all(entry in blocks for entry in entries[:count]):
            found = self._chunks.read(list(set(entries[: count + ahead]) - blocks.keys()))
            blocks |= found
            if ahead:
                self._read_ahead = found
        # Stop before a damaged block, and raise only if that block is the first of the request. The
        # later blocks may be only read-ahead, which the guest file being read does not need.
        readable = list(takewhile(blocks.__contains__, entries[:count]))
        if not readable:
            raise CorruptDataError(_DAMAGED)
        self._next_block, self._sequential_blocks = first + len(readable), ahead + len(readable)
        return [blocks[entry] for entry in readable]

    def _block_lists(self, content: StoredContent, indexes: Sequence[int]) -> list[bytes]:
        digests, cached = [bytes.fromhex(content.lists[index]) for index in indexes], self._lists
        cached |= self._chunks.read(list(set(digests) - cached.keys()))
        if not all(digest in cached for digest in digests):
            raise CorruptDataError(_DAMAGED)
        block_lists = [cached[digest] for digest in digests]
        for digest in list(cached)[:-_CACHED_LISTS]:
            del cached[digest]
        return block_lists


def _join_blocks(
    content: StoredContent, blocks: Iterable[tuple[int, IntactChunk | None]]
) -> list[Run]:
    """Join sorted (offset, chunk) pairs. The chunk is None either in all pairs (zeros) or none."""
    groups: list[tuple[int, list[bytes]]] = []
    next_offset, chunk = -1, None
    for offset, chunk in blocks:
        if chunk and chunk.length != min(CHUNK_BYTES, content.size_bytes - offset):
            raise CorruptDataError(_DAMAGED)
        if offset != next_offset or not offset % LIST_SPAN_BYTES:
            groups.append((offset, []))
        groups[-1][1].append(chunk.data if chunk else b"")
        next_offset = offset + CHUNK_BYTES
    return [
        Run(
            at,
            min(len(parts) * CHUNK_BYTES, content.size_bytes - at),
            b"".join(parts) if chunk else None,
        )
        for at, parts in groups
    ]
