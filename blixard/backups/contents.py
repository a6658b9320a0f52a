"""Writes, checks and reads disks and files in a backup store. Every function blocks.

A disk or file is split into 64 KiB blocks. Each block is stored as a chunk, which is named by its
digest and kept in a pack file. A block list is a chunk that holds the digests of 256 consecutive
blocks.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path

from blixard.backups import manifest
from blixard.backups.chunks import ChunkStore
from blixard.backups.manifest import LIST_BLOCKS, LIST_SPAN_BYTES, UNWRITTEN, ZEROS, StoredContent
from blixard.backups.packs import CHUNK_BYTES, CorruptDataError
from blixard.fileio.sparse import next_data

_ZERO_BLOCK = bytes(CHUNK_BYTES)
_EMPTY_LIST = UNWRITTEN * LIST_BLOCKS


def update_block_list(
    chunks: ChunkStore, old: str, runs: Mapping[int, bytes], zeros: int = 0
) -> str:
    """Store blocks and the updated block list, and return the list's digest.

    :param old: the digest of the block list to update; '' to start with all blocks unwritten.
    :param runs: the data of each run of consecutive blocks. The key is the position of the run's
        first block within the block list.
    :param zeros: a bitmap of the blocks that contain only zeros.
    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    entries = manifest.split_block_list(chunks.get(bytes.fromhex(old)) if old else _EMPTY_LIST)
    digest_of = chunks.directory.cipher.digest
    zero_digest = digest_of(_ZERO_BLOCK)
    new: dict[bytes, bytes | memoryview] = {}
    for first, data in runs.items():
        view = memoryview(data)
        for position, at in enumerate(range(0, len(data), CHUNK_BYTES), first):
            block = view[at : at + CHUNK_BYTES]
            digest = digest_of(block)
            entries[position] = ZEROS if digest == zero_digest else digest
            if digest != zero_digest:
                new[digest] = block
    block_list = b"".join(
        ZEROS if zeros >> position & 1 else name for position, name in enumerate(entries)
    )
    new[digest := digest_of(block_list)] = block_list
    chunks.add(new)
    return digest.hex()


def store_bytes(chunks: ChunkStore, data: bytes) -> StoredContent:
    """Store data that fits into a single block list."""
    assert len(data) <= LIST_SPAN_BYTES
    return StoredContent(len(data), {0: update_block_list(chunks, "", {0: data})} if data else {})


class FileBackup:
    """Stores a file in steps, and hashes the file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.size_bytes, self.done_bytes = path.stat().st_size, 0
        self.sha256 = hashlib.sha256()
        self.lists: dict[int, str] = {}

    def step(self, chunks: ChunkStore) -> None:
        """Store the next part of the file, as much as one block list covers."""
        length = min(LIST_SPAN_BYTES, self.size_bytes - self.done_bytes)
        # Reopen the file in each step. A step keeps running in its thread after the caller is
        # cancelled, so the caller could not safely close a shared file.
        with self._path.open("rb") as file:
            end = self.done_bytes + length
            hole = next_data(file.fileno(), self.done_bytes, end) >= end
            data = bytes(length) if hole else os.pread(file.fileno(), length, self.done_bytes)
        self.sha256.update(data)
        if not hole:
            self.lists[self.done_bytes // LIST_SPAN_BYTES] = update_block_list(
                chunks, "", {0: data}
            )
        self.done_bytes += length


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
        for digest, chunk in _read_unreusable(chunks, [name, *referenced]).items():
            chunks.put(digest, chunk)


def check_known_damage(chunks: ChunkStore, content: StoredContent) -> None:
    """Check `content` for known damage.

    A data chunk is assumed to be readable if it is in one of `chunks.intact_packs`. All other data
    chunks are read to check them.

    :raises CorruptDataError: if one of those chunks cannot be read.
    """
    data_bytes(chunks, content)


def data_bytes(chunks: ChunkStore, content: StoredContent) -> int:
    """Return roughly how many bytes of `content` are neither unwritten nor zeros.

    :raises CorruptDataError: if a block list or a chunk is missing or known to be damaged.
    """
    blocks = 0
    for _, referenced in block_lists(chunks, content):
        _read_unreusable(chunks, referenced)
        blocks += len(referenced)
    return min(blocks * CHUNK_BYTES, content.size_bytes)


def _read_unreusable(chunks: ChunkStore, digests: Sequence[bytes]) -> dict[bytes, bytes]:
    missing = chunks.missing(digests)
    readable = chunks.read(list(missing))
    if len(readable) < len(missing):
        raise CorruptDataError("has chunks that are missing or damaged")
    return readable


def read_runs(
    chunks: ChunkStore, content: StoredContent, list_index: int, max_bytes: int
) -> list[tuple[int, bytes | int]]:
    """Return the runs of consecutive written blocks in a block list, as (offset, data) pairs.

    The runs are sorted by offset. For a run of zeros, the pair holds the length of the run instead
    of the data.

    :param max_bytes: the maximum length of a data run; a multiple of the block size.
    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    block_list = chunks.get(bytes.fromhex(content.lists[list_index]))
    blocks = chunks.read(manifest.referenced_chunks(block_list))
    runs: list[tuple[int, bool, list[bytes]]] = []
    end = -1
    for number, name in enumerate(manifest.split_block_list(block_list)):
        offset = list_index * LIST_SPAN_BYTES + number * CHUNK_BYTES
        length = min(CHUNK_BYTES, content.size_bytes - offset)
        if name == UNWRITTEN or length <= 0:
            continue
        zero = name == ZEROS
        block = _ZERO_BLOCK[:length] if zero else blocks.get(name, b"")
        if len(block) != length:
            raise CorruptDataError("has chunks that are missing or damaged")
        if offset != end or runs[-1][1] != zero or (not zero and offset - runs[-1][0] >= max_bytes):
            runs.append((offset, zero, []))
        runs[-1][2].append(block)
        end = offset + length
    return [(at, sum(map(len, run)) if zero else b"".join(run)) for at, zero, run in runs]


def read_span(chunks: ChunkStore, content: StoredContent, list_index: int) -> bytes:
    """Return one part of a file: the bytes that are covered by one block list.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    start = list_index * LIST_SPAN_BYTES
    data = bytearray(min(LIST_SPAN_BYTES, content.size_bytes - start))
    for offset, run in (
        read_runs(chunks, content, list_index, LIST_SPAN_BYTES)
        if list_index in content.lists
        else ()
    ):
        if isinstance(run, bytes):
            data[offset - start : offset - start + len(run)] = run
    return bytes(data)


def read_blocks(
    chunks: ChunkStore, content: StoredContent, first: int, count: int
) -> list[bytes | None]:
    """Return up to `count` consecutive blocks: None if unwritten, and b'' for a block of zeros.

    The result stops at the end of the block list that covers block number `first`.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    list_index, position = divmod(first, LIST_BLOCKS)
    name = content.lists.get(list_index)
    block_list = _EMPTY_LIST if name is None else chunks.get(bytes.fromhex(name))
    entries = manifest.split_block_list(block_list)[position : position + count]
    blocks: dict[bytes, bytes | None] = {UNWRITTEN: None, ZEROS: b""}
    blocks |= chunks.read(list(set(entries) - blocks.keys()))
    # Stop before a damaged block, and raise only if that block is the first of the request. The
    # later blocks may be only read-ahead, which the guest file being read does not need.
    readable = list(takewhile(blocks.__contains__, entries))
    if not readable:
        raise CorruptDataError("has chunks that are missing or damaged")
    return [blocks[entry] for entry in readable]
