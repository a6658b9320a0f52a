"""Encodes and decodes packs, the files that hold a backup store's chunks. Does no I/O.

A chunk is at most 64 KiB and is named by its BLAKE3 digest. A pack is::

    MAGIC
    the chunks, each uncompressed or as one Zstandard frame
    for each chunk: its digest (32 bytes) and stored length (4), plus 2**31 if it is compressed
    the number of chunks (4), and the BLAKE3 of that table (32)

Numbers are little-endian.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

import zstandard
from blake3 import blake3

MAGIC = b"BLXPACK1"
CHUNK_BYTES = 64 << 10
PACK_BYTES = 32 << 20
"""A pack is closed when it reaches this size."""
CHUNKS_MAX = 1 << 16
TRAILER = struct.Struct("<I32s")

_ENTRY = struct.Struct("<32sI")
_COMPRESSED = 1 << 31


class CorruptDataError(Exception):
    """Stored data is corrupt.

    The message is a sentence without a subject, such as "has a damaged chunk". The caller prefixes
    the name of the corrupt object.
    """


class PackEntry(NamedTuple):
    """The location of a chunk in its pack."""

    digest: bytes
    offset: int
    length: int
    compressed: bool


def digest_of(data: bytes | memoryview) -> bytes:
    """Return the digest that names a chunk."""
    return blake3(data).digest()


class PackBuilder:
    """A pack that is being filled."""

    def __init__(self) -> None:
        self._compressor = zstandard.ZstdCompressor(level=3)
        self._data = bytearray(MAGIC)
        self.entries: dict[bytes, PackEntry] = {}

    @property
    def is_full(self) -> bool:
        """Whether the pack has reached its size or chunk limit."""
        return len(self._data) >= PACK_BYTES or len(self.entries) >= CHUNKS_MAX

    def add(self, digest: bytes, chunk: bytes | memoryview) -> None:
        """Add a chunk that is not in the pack yet."""
        compressed = self._compressor.compress(chunk)
        is_worth_compressing = len(compressed) < len(chunk) - len(chunk) // 32
        stored = compressed if is_worth_compressing else chunk
        self.entries[digest] = PackEntry(digest, len(self._data), len(stored), is_worth_compressing)
        self._data += stored

    def chunk(self, digest: bytes) -> bytes:
        """Return a chunk that was added to this pack."""
        entry = self.entries[digest]
        return decode_chunk(entry, bytes(self._data[entry.offset : entry.offset + entry.length]))

    def parts(self) -> tuple[bytearray, bytes]:
        """Return the file's content: the chunk data, and the table with the trailer."""
        table = b"".join(
            _ENTRY.pack(entry.digest, entry.length | _COMPRESSED * entry.compressed)
            for entry in self.entries.values()
        )
        return self._data, table + TRAILER.pack(len(self.entries), digest_of(table))


def table_bytes(trailer: bytes, size: int) -> int:
    """Return the length of a pack's table, from its trailer and file size.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if len(trailer) == TRAILER.size:
        count: int = TRAILER.unpack(trailer)[0]
        if count <= CHUNKS_MAX and len(MAGIC) + count * _ENTRY.size + TRAILER.size <= size:
            return count * _ENTRY.size
    raise CorruptDataError("is truncated or is not a pack file")


def decode_table(table: bytes, trailer: bytes, size: int) -> list[PackEntry]:
    """Decode and check a pack's table.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if digest_of(table) != TRAILER.unpack(trailer)[1] or len(table) % _ENTRY.size:
        raise CorruptDataError("has a damaged chunk table")
    entries, offset = [], len(MAGIC)
    for digest, length_and_flag in _ENTRY.iter_unpack(table):
        length = length_and_flag & ~_COMPRESSED
        if not 0 < length <= CHUNK_BYTES:
            raise CorruptDataError(f"has a chunk with an invalid length of {length} bytes")
        entries.append(PackEntry(digest, offset, length, length_and_flag != length))
        offset += length
    if offset + len(table) + TRAILER.size != size:
        raise CorruptDataError("does not have the length that its chunk table specifies")
    return entries


def decode_chunk(entry: PackEntry, stored: bytes) -> bytes:
    """Return a chunk, decompressed and verified against its digest.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    chunk = stored
    if entry.compressed:
        try:
            # Check the size in the frame header first. The decompressor allocates that many bytes,
            # so a corrupt header could exhaust the memory.
            fits = 0 < zstandard.frame_content_size(stored) <= CHUNK_BYTES
            chunk = zstandard.decompress(stored) if fits else b""
        except zstandard.ZstdError:
            chunk = b""
    if not chunk or digest_of(chunk) != entry.digest:
        raise CorruptDataError("has a damaged chunk")
    return chunk
