"""Writes, checks and reads disks and files as block lists of chunks. Every function blocks."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from blixard.backups import manifest
from blixard.backups.manifest import LIST_BLOCKS, LIST_SPAN, UNWRITTEN, ZEROS, Content
from blixard.backups.packs import PIECE_BYTES, Damaged, digest_of
from blixard.backups.pieces import Pieces
from blixard.fileio.sparse import next_data

_ZERO_BLOCK = bytes(PIECE_BYTES)
_ZERO_DIGEST = digest_of(_ZERO_BLOCK)
_NO_LIST = UNWRITTEN * LIST_BLOCKS


def patched(pieces: Pieces, old: str, runs: Mapping[int, bytes], zeros: int = 0) -> str:
    """Store blocks and the updated block list, and return the list's digest.

    :param old: the digest of the list with the other blocks; '' if they are all unwritten.
    :param runs: runs of consecutive blocks, by the index of the first block in the list.
    :param zeros: has a bit set for each block that is all zeros.
    :raises Damaged:
    """
    names = manifest.names_in(pieces.get(bytes.fromhex(old)) if old else _NO_LIST)
    new: dict[bytes, bytes | memoryview] = {}
    for first, data in runs.items():
        view = memoryview(data)
        for place, at in enumerate(range(0, len(data), PIECE_BYTES), first):
            block = view[at : at + PIECE_BYTES]
            digest = digest_of(block)
            names[place] = ZEROS if digest == _ZERO_DIGEST else digest
            if digest != _ZERO_DIGEST:
                new[digest] = block
    listed = b"".join(ZEROS if zeros >> place & 1 else name for place, name in enumerate(names))
    new[digest := digest_of(listed)] = listed
    pieces.add(new)
    return digest.hex()


def of_bytes(pieces: Pieces, data: bytes) -> Content:
    """Store data that fits into a single block list."""
    assert len(data) <= LIST_SPAN
    return Content(len(data), {0: patched(pieces, "", {0: data})} if data else {})


class FileCopy:
    """Stores a file in steps, and hashes the file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.size_bytes, self.done_bytes = path.stat().st_size, 0
        self.sha256 = hashlib.sha256()
        self.lists: dict[int, str] = {}

    def step(self, pieces: Pieces) -> None:
        """Store the next block list's worth of the file."""
        length = min(LIST_SPAN, self.size_bytes - self.done_bytes)
        with self._path.open("rb") as file:  # reopened each time: a step may outlive its caller
            end = self.done_bytes + length
            hole = next_data(file.fileno(), self.done_bytes, end) >= end
            data = bytes(length) if hole else os.pread(file.fileno(), length, self.done_bytes)
        self.sha256.update(data)
        if not hole:
            self.lists[self.done_bytes // LIST_SPAN] = patched(pieces, "", {0: data})
        self.done_bytes += length


def is_whole(pieces: Pieces, content: Content) -> bool:
    """Return whether a new backup can reuse all chunks of `content`."""
    with suppress(Damaged):
        return not any(pieces.lacking([name, *needs]) for name, needs in lists_of(pieces, content))
    return False


def lists_of(pieces: Pieces, content: Content) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield the digest of each block list and the chunks that it refers to. :raises Damaged:"""
    for name in map(bytes.fromhex, content.lists.values()):
        yield name, manifest.pieces_in(pieces.get(name))


def rewrite_lacking(pieces: Pieces, content: Content) -> None:
    """Copy the chunks that only damaged packs have into a new pack. :raises Damaged:"""
    for name, needs in lists_of(pieces, content):
        for digest, piece in _read_lacking(pieces, [name, *needs]).items():
            pieces.put(digest, piece)


def check_known_damage(pieces: Pieces, content: Content) -> None:
    """Read only the chunks that no intact pack has. :raises Damaged: if any cannot be read."""
    data_bytes(pieces, content)


def data_bytes(pieces: Pieces, content: Content) -> int:
    """Return roughly how many bytes of `content` are neither unwritten nor zeros.

    :raises Damaged: also if a chunk is missing, or is damaged in a pack that is marked as damaged.
    """
    blocks = 0
    for _, needs in lists_of(pieces, content):
        _read_lacking(pieces, needs)
        blocks += len(needs)
    return min(blocks * PIECE_BYTES, content.size_bytes)


def _read_lacking(pieces: Pieces, digests: Sequence[bytes]) -> dict[bytes, bytes]:
    lacking = pieces.lacking(digests)
    found = pieces.read(list(lacking))
    if len(found) < len(lacking):
        raise Damaged("has chunks that are missing or damaged")
    return found


def runs_of(
    pieces: Pieces, content: Content, place: int, most: int
) -> list[tuple[int, bytes | int]]:
    """Return a block list's written runs in order, as (offset, data) or (offset, zero length).

    :param most: the maximum length of a data run; a multiple of the block size.
    :raises Damaged:
    """
    listed = pieces.get(bytes.fromhex(content.lists[place]))
    found = pieces.read(manifest.pieces_in(listed))
    runs: list[tuple[int, bool, list[bytes]]] = []
    end = -1
    for number, name in enumerate(manifest.names_in(listed)):
        offset = place * LIST_SPAN + number * PIECE_BYTES
        length = min(PIECE_BYTES, content.size_bytes - offset)
        if name == UNWRITTEN or length <= 0:
            continue
        zero = name == ZEROS
        block = _ZERO_BLOCK[:length] if zero else found.get(name, b"")
        if len(block) != length:
            raise Damaged("has chunks that are missing or damaged")
        if offset != end or runs[-1][1] != zero or (not zero and offset - runs[-1][0] >= most):
            runs.append((offset, zero, []))
        runs[-1][2].append(block)
        end = offset + length
    return [(at, sum(map(len, run)) if zero else b"".join(run)) for at, zero, run in runs]


def span_of(pieces: Pieces, content: Content, place: int) -> bytes:
    """Return the bytes of a file that one block list covers. :raises Damaged:"""
    start = place * LIST_SPAN
    data = bytearray(min(LIST_SPAN, content.size_bytes - start))
    for offset, run in runs_of(pieces, content, place, LIST_SPAN) if place in content.lists else ():
        if isinstance(run, bytes):
            data[offset - start : offset - start + len(run)] = run
    return bytes(data)
