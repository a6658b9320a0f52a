"""Pieces, and the files that hold many of them. Pure.

A piece is 64 KiB at most, and is named by its BLAKE3. A pack is::

    MAGIC
    the pieces, each as it is or as one Zstandard frame
    for each piece: its name (32 bytes) and its length here (4), plus 2**31 if it is compressed
    how many pieces there are (4), and the BLAKE3 of that table (32)

Numbers are little-endian.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

import zstandard
from blake3 import blake3

MAGIC = b"BLXPACK1"
PIECE_BYTES = 64 << 10
PACK_BYTES = 32 << 20
"""A pack is closed when it has grown to this."""
PIECES_MAX = 1 << 16
TRAILER = struct.Struct("<I32s")

_ENTRY = struct.Struct("<32sI")
_COMPRESSED = 1 << 31


class Damaged(Exception):
    """What was read is not what was written. The text goes on from the name of the thing."""


class Entry(NamedTuple):
    """Where a piece lies in its pack."""

    digest: bytes
    offset: int
    length: int
    compressed: bool


def digest_of(data: bytes | memoryview) -> bytes:
    """The name of a piece."""
    return blake3(data).digest()


class Pack:
    """A pack that is being filled."""

    def __init__(self) -> None:
        self._compressor = zstandard.ZstdCompressor(level=3)
        self._data = bytearray(MAGIC)
        self.entries: dict[bytes, Entry] = {}

    @property
    def full(self) -> bool:
        """Whether it is time to write it."""
        return len(self._data) >= PACK_BYTES or len(self.entries) >= PIECES_MAX

    def add(self, digest: bytes, piece: bytes | memoryview) -> None:
        """Take in a piece that it does not have."""
        small = self._compressor.compress(piece)
        pays = len(small) < len(piece) - len(piece) // 32
        stored = small if pays else piece
        self.entries[digest] = Entry(digest, len(self._data), len(stored), pays)
        self._data += stored

    def piece(self, digest: bytes) -> bytes:
        """One that it has taken in."""
        entry = self.entries[digest]
        return unpacked(entry, bytes(self._data[entry.offset : entry.offset + entry.length]))

    def parts(self) -> tuple[bytearray, bytes]:
        """The file's content."""
        table = b"".join(
            _ENTRY.pack(one.digest, one.length | _COMPRESSED * one.compressed)
            for one in self.entries.values()
        )
        return self._data, table + TRAILER.pack(len(self.entries), digest_of(table))


def table_bytes(trailer: bytes, size: int) -> int:
    """How long the table of a pack is, by its last bytes and its size. :raises Damaged:"""
    if len(trailer) == TRAILER.size:
        count: int = TRAILER.unpack(trailer)[0]
        if count <= PIECES_MAX and len(MAGIC) + count * _ENTRY.size + TRAILER.size <= size:
            return count * _ENTRY.size
    raise Damaged("is cut short, or no pack")


def entries_of(table: bytes, trailer: bytes, size: int) -> list[Entry]:
    """What a pack holds. :raises Damaged:"""
    if digest_of(table) != TRAILER.unpack(trailer)[1] or len(table) % _ENTRY.size:
        raise Damaged("has a damaged table")
    found, offset = [], len(MAGIC)
    for digest, word in _ENTRY.iter_unpack(table):
        length = word & ~_COMPRESSED
        if not 0 < length <= PIECE_BYTES:
            raise Damaged(f"has a piece of {length} bytes")
        found.append(Entry(digest, offset, length, word != length))
        offset += length
    if offset + len(table) + TRAILER.size != size:
        raise Damaged("is not as long as its table says")
    return found


def unpacked(entry: Entry, stored: bytes) -> bytes:
    """The piece, checked against its name. :raises Damaged:"""
    piece = stored
    if entry.compressed:
        try:
            # A frame says how much room it wants, and would get it.
            fits = 0 < zstandard.frame_content_size(stored) <= PIECE_BYTES
            piece = zstandard.decompress(stored) if fits else b""
        except zstandard.ZstdError:
            piece = b""
    if not piece or digest_of(piece) != entry.digest:
        raise Damaged("has a damaged piece")
    return piece
