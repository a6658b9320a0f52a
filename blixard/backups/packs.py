"""Encodes and decodes packs, the files that hold a backup store's chunks. Does no I/O.

A chunk is at most 64 KiB and is named by its BLAKE3 digest. A pack is::

    MAGIC
    the chunks, each uncompressed or as one Zstandard frame
    the table: for each chunk, its digest (32 bytes) and stored length (4; bit 31 means compressed)
    the trailer: the number of chunks (4), and the BLAKE3 of the table (32)

Numbers are little-endian. In an encrypted store, each chunk and the table are encrypted separately,
and all digests are keyed (`blixard.backups.cipher`).
"""

from __future__ import annotations

import struct
from typing import NamedTuple

import zstandard

from blixard.backups.cipher import Cipher

MAGIC = b"BLXPACK1"
CHUNK_BYTES = 64 << 10
DIGEST_BYTES = 32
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


class StoredChunk(NamedTuple):
    """A chunk as a pack holds it. The data is valid in every store that has the same key."""

    data: bytes | memoryview
    compressed: bool


class PackBuilder:
    """A pack that is being filled."""

    def __init__(self, cipher: Cipher) -> None:
        self._cipher = cipher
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
        stored = self._cipher.encrypt(compressed if is_worth_compressing else chunk, digest)
        self.add_stored(digest, StoredChunk(stored, is_worth_compressing))

    def add_stored(self, digest: bytes, chunk: StoredChunk) -> None:
        """Add a chunk that is not in the pack yet, and is already compressed and encrypted."""
        self.entries[digest] = PackEntry(digest, len(self._data), len(chunk.data), chunk.compressed)
        self._data += chunk.data

    def chunk(self, digest: bytes) -> bytes:
        """Return a chunk that was added to this pack."""
        entry = self.entries[digest]
        stored = bytes(self._data[entry.offset : entry.offset + entry.length])
        return decode_chunk(entry, stored, self._cipher)

    def parts(self, name: str) -> tuple[bytearray, bytes]:
        """Return the content of the pack `name`: the chunk data, and the table with the trailer."""
        table = b"".join(
            _ENTRY.pack(entry.digest, entry.length | _COMPRESSED * entry.compressed)
            for entry in self.entries.values()
        )
        stored = bytes(self._cipher.encrypt(table, name.encode()))
        return self._data, stored + TRAILER.pack(len(self.entries), self._cipher.digest(table))


def table_bytes(trailer: bytes, size: int, cipher: Cipher) -> int:
    """Return the length of a pack's table, from its trailer and file size.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if len(trailer) == TRAILER.size:
        count: int = TRAILER.unpack(trailer)[0]
        length = count * _ENTRY.size + cipher.overhead_bytes
        if count <= CHUNKS_MAX and len(MAGIC) + length + TRAILER.size <= size:
            return length
    raise CorruptDataError("is truncated or is not a pack file")


def decode_table(
    name: str, stored: bytes, trailer: bytes, size: int, cipher: Cipher
) -> list[PackEntry]:
    """Decode and check the table of the pack `name`.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    table = cipher.decrypt(stored, name.encode())
    if cipher.digest(table) != TRAILER.unpack(trailer)[1] or len(table) % _ENTRY.size:
        raise CorruptDataError("has a damaged chunk table")
    entries, offset = [], len(MAGIC)
    for digest, length_and_flag in _ENTRY.iter_unpack(table):
        length = length_and_flag & ~_COMPRESSED
        if not 0 < length <= CHUNK_BYTES + cipher.overhead_bytes:
            raise CorruptDataError(f"has a chunk with an invalid length of {length} bytes")
        entries.append(PackEntry(digest, offset, length, length_and_flag != length))
        offset += length
    if offset + len(stored) + TRAILER.size != size:
        raise CorruptDataError("does not have the length that its chunk table specifies")
    return entries


def decode_chunk(entry: PackEntry, stored: bytes, cipher: Cipher) -> bytes:
    """Return a chunk, decrypted, decompressed and verified against its digest.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    chunk = cipher.decrypt(stored, entry.digest)
    if entry.compressed:
        try:
            # Check the size in the frame header first. The decompressor allocates that many bytes,
            # so a corrupt header could exhaust the memory.
            fits = 0 < zstandard.frame_content_size(chunk) <= CHUNK_BYTES
            chunk = zstandard.decompress(chunk) if fits else b""
        except zstandard.ZstdError:
            chunk = b""
    if not chunk or cipher.digest(chunk) != entry.digest:
        raise CorruptDataError("has a damaged chunk")
    return chunk


def verify_chunk(entry: PackEntry, stored: bytes, cipher: Cipher) -> StoredChunk:
    """Verify a chunk as `decode_chunk` does, but return its stored form.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    decode_chunk(entry, stored, cipher)
    return StoredChunk(stored, entry.compressed)
