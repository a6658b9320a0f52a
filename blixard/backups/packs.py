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
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import zstandard

from blixard.backups.cipher import Buffer, Cipher

MAGIC = b"BLXPACK1"
CHUNK_BYTES = 64 << 10
DIGEST_BYTES = 32
PACK_BYTES = 32 << 20
"""A pack is closed when it reaches this size."""
CHUNKS_MAX = 1 << 16
TRAILER = struct.Struct("<I32s")

_ENTRY = struct.Struct("<32sI")
_COMPRESSED = 1 << 31
_ZSTD_LEVEL = 2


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

    data: bytes
    compressed: bool


def is_full(chunk_bytes: int, chunk_count: int) -> bool:
    """Return whether a pack has reached its size or chunk limit."""
    return chunk_bytes >= PACK_BYTES or chunk_count >= CHUNKS_MAX


def encode_chunks(chunks: Mapping[bytes, memoryview], cipher: Cipher) -> dict[bytes, StoredChunk]:
    """Compress and encrypt chunks, which are keyed by their digests."""
    compress, encoded = zstandard.ZstdCompressor(level=_ZSTD_LEVEL).compress, {}
    frames = list(map(compress, chunks.values()))  # a separate pass, as in `decode_chunks`
    for (digest, chunk), frame in zip(chunks.items(), frames, strict=True):
        # The view forces a copy. The compressor's result keeps the memory of a whole chunk.
        compressed = memoryview(frame)
        is_worth_compressing = len(compressed) < len(chunk) - len(chunk) // 32
        stored = cipher.encrypt(compressed if is_worth_compressing else chunk, digest)
        encoded[digest] = StoredChunk(stored, is_worth_compressing)
    return encoded


def encode_pack(
    name: str, chunks: Mapping[bytes, StoredChunk], cipher: Cipher
) -> tuple[list[bytes], bytes]:
    """Return the consecutive parts of the pack `name`, and its plain table."""
    table = b"".join(
        _ENTRY.pack(digest, len(chunk.data) | _COMPRESSED * chunk.compressed)
        for digest, chunk in chunks.items()
    )
    end = cipher.encrypt(table, name.encode()) + TRAILER.pack(len(chunks), cipher.digest(table))
    return [MAGIC, *(chunk.data for chunk in chunks.values()), end], table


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
    entries = table_entries(table, cipher)
    if len(MAGIC) + sum(entry.length for entry in entries) + len(stored) + TRAILER.size != size:
        raise CorruptDataError("does not have the length that its chunk table specifies")
    return entries


def table_entries(table: bytes, cipher: Cipher) -> list[PackEntry]:
    """Return the entries of a plain table. Raises `CorruptDataError` for an invalid length."""
    entries, offset = [], len(MAGIC)
    for digest, length_and_flag in _ENTRY.iter_unpack(table):
        length = length_and_flag & ~_COMPRESSED
        if not 0 < length <= CHUNK_BYTES + cipher.overhead_bytes:
            raise CorruptDataError(f"has a chunk with an invalid length of {length} bytes")
        entries.append(PackEntry(digest, offset, length, length_and_flag != length))
        offset += length
    return entries


def decode_chunks(
    entries: Sequence[tuple[bytes, int, int, int]], chunks: Iterable[Buffer], cipher: Cipher
) -> list[bytes]:
    """Decrypt and decompress each chunk, and verify its digest. A damaged chunk becomes b''."""
    # One pass for each step keeps its code in the CPU's caches, and so holds the GIL for less time.
    digests, decompressor = [entry[0] for entry in entries], zstandard.ZstdDecompressor()
    plain = list(map(cipher.decrypt, chunks, digests))
    for index, (_, _, _, is_compressed) in enumerate(entries):
        if is_compressed:
            try:
                # Check the size in the frame header first. The decompressor allocates that many
                # bytes, so a corrupt header could exhaust the memory.
                fits = 0 < zstandard.frame_content_size(plain[index]) <= CHUNK_BYTES
                plain[index] = decompressor.decompress(plain[index]) if fits else b""
            except zstandard.ZstdError:
                plain[index] = b""
    pairs = zip(plain, digests, strict=True)
    return [chunk if cipher.digest(chunk) == digest else b"" for chunk, digest in pairs]
