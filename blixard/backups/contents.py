"""Writes and checks disks and files in a backup store. Every function blocks.

A disk or file is split into 64 KiB blocks. Each block is stored as a chunk, which is named by its
digest and kept in a pack file. A block list is a chunk that holds the digests of 256 consecutive
blocks.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from blixard.backups import manifest
from blixard.backups.chunks import ChunkStore
from blixard.backups.manifest import LIST_BLOCKS, LIST_SPAN_BYTES, UNWRITTEN, ZEROS, StoredContent
from blixard.backups.pack_reader import Destination
from blixard.backups.packs import CHUNK_BYTES, CorruptDataError
from blixard.backups.store_io.pipeline import StartedTask
from blixard.backups.store_io.tasks import (
    TASK_CHUNKS,
    EncodeChunks,
    ExtendChecksum,
    HashBlocks,
    Output,
)
from blixard.fileio.sparse import next_data
from blixard.hypervisor.contract.checkpoints import LentConnection, LentFile

_TASK_BYTES = TASK_CHUNKS * CHUNK_BYTES
_ZERO_BLOCK = bytes(CHUNK_BYTES)
_EMPTY_LIST = UNWRITTEN * LIST_BLOCKS


class HashedBlocks(NamedTuple):
    """A `HashBlocks` task, and the position of each of its blocks within their block list."""

    task: StartedTask
    positions: list[int]


def hash_data(chunks: ChunkStore, runs: Mapping[int, bytes]) -> list[HashedBlocks]:
    """Start to hash runs of blocks. The key is the position of a run's first block in its list."""
    blocks = {
        position: data[at : at + CHUNK_BYTES]
        for first, data in runs.items()
        for position, at in enumerate(range(0, len(data), CHUNK_BYTES), first)
    }
    start, positions = chunks.directory.pipeline.start, list(blocks)
    batches = (positions[at : at + TASK_CHUNKS] for at in range(0, len(positions), TASK_CHUNKS))
    return [
        HashedBlocks(start(HashBlocks([blocks[each] for each in batch])), batch)
        for batch in batches
    ]


def hash_disk(
    chunks: ChunkStore, lent: LentConnection | LentFile, ranges: Mapping[int, tuple[int, int]]
) -> list[HashedBlocks]:
    """Start to read and hash (offset, length) ranges of a disk, which are keyed as in `hash_data`.

    A range has at most `TASK_CHUNKS` blocks.
    """
    pipeline = chunks.directory.pipeline
    disk = pipeline.attach_disk(lent)
    batches: list[tuple[list[int], list[tuple[int, int]]]] = []
    for first, (offset, length) in ranges.items():
        count = -(-length // CHUNK_BYTES)
        if not batches or len(batches[-1][0]) + count > TASK_CHUNKS:
            batches.append(([], []))
        batches[-1][0].extend(range(first, first + count))
        batches[-1][1].append((offset, length))
    return [
        HashedBlocks(pipeline.start(HashBlocks(disk=disk, ranges=batch)), positions)
        for positions, batch in batches
    ]


def update_block_list(
    chunks: ChunkStore, old: str, blocks: Sequence[HashedBlocks], zeros: int = 0
) -> str:
    """Store blocks and the updated block list, and return the list's digest.

    :param old: the digest of the block list to update; '' to start with all blocks unwritten.
    :param zeros: a bitmap of the blocks that contain only zeros.
    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    entries = manifest.split_block_list(chunks.get(bytes.fromhex(old)) if old else _EMPTY_LIST)
    digest_of = chunks.directory.cipher.digest
    zero_digest = digest_of(_ZERO_BLOCK)
    hashed = [(batch, chunks.directory.pipeline.finish(batch.task).names) for batch in blocks]
    missing = chunks.missing(
        [each for _, digests in hashed for each in digests if each != zero_digest]
    )
    for batch, digests in hashed:
        for position, digest in zip(batch.positions, digests, strict=True):
            entries[position] = ZEROS if digest == zero_digest else digest
        new = [digest for digest in dict.fromkeys(digests) if digest in missing]
        missing.difference_update(new)
        chunks.writer.encode(EncodeChunks(new, hashed=batch.task.number))
    block_list = b"".join(
        ZEROS if zeros >> position & 1 else name for position, name in enumerate(entries)
    )
    digest = digest_of(block_list)
    chunks.add({digest: block_list})
    return digest.hex()


def store_bytes(chunks: ChunkStore, data: bytes) -> StoredContent:
    """Store data that fits into a single block list."""
    assert len(data) <= LIST_SPAN_BYTES
    lists = {0: update_block_list(chunks, "", hash_data(chunks, {0: data}))} if data else {}
    return StoredContent(len(data), lists)


class FileBackup:
    """Stores a file in steps, and hashes the file."""

    def __init__(self, file: LentFile, size_bytes: int) -> None:
        self._file, self.size_bytes, self.done_bytes = file, size_bytes, 0
        self.sha256 = hashlib.sha256().hexdigest()
        self.lists: dict[int, str] = {}

    def step(self, chunks: ChunkStore) -> None:
        """Store the next part of the file, as much as one block list covers."""
        pipeline, start = chunks.directory.pipeline, self.done_bytes
        disk, end = pipeline.attach_disk(self._file), min(start + LIST_SPAN_BYTES, self.size_bytes)
        if next_data(self._file.descriptor.fileno(), start, end) >= end:
            checksum = pipeline.start(ExtendChecksum(disk, zero_bytes=end - start))
        else:
            ranges = {
                (offset - start) // CHUNK_BYTES: (offset, min(_TASK_BYTES, end - offset))
                for offset in range(start, end, _TASK_BYTES)
            }
            blocks = hash_disk(chunks, self._file, ranges)
            checksum = pipeline.start(ExtendChecksum(disk, [each.task.number for each in blocks]))
            self.lists[start // LIST_SPAN_BYTES] = update_block_list(chunks, "", blocks)
        self.sha256, self.done_bytes = pipeline.finish(checksum).names[0].hex(), end


def is_reusable(chunks: ChunkStore, content: StoredContent) -> bool:
    """Return whether a new backup can reuse all chunks of `content`."""
    with suppress(CorruptDataError):
        return not any(
            chunks.missing([name, *referenced]) for name, referenced in block_lists(chunks, content)
        )
    return False


def block_lists(chunks: ChunkStore, content: StoredContent) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield the digest of each block list and the chunks that it refers to.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    for name in map(bytes.fromhex, content.lists.values()):
        yield name, manifest.referenced_chunks(chunks.get(name))


def rewrite_from_damaged_packs(chunks: ChunkStore, content: StoredContent) -> None:
    """Rewrite into a new pack each chunk of `content` that exists only in damaged packs.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    for name, referenced in block_lists(chunks, content):
        missing = chunks.missing([name, *referenced])
        for batch in chunks.stream(list(missing), Destination(Output.HOLD)):
            chunks.writer.add_held((digest, chunk.entry.length) for digest, chunk in batch.items())
            missing.difference_update(batch)
        if missing:
            raise CorruptDataError("has chunks that are missing or damaged")
