"""Sorts the entries of many packs by digest, with bounded memory. Every function blocks.

Digests are uniformly distributed, so their first bits split the entries into partitions of equal
size. Each entry is written to a temporary file once, and each partition is sorted in memory.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Iterable, Iterator

from blixard.backups.packs import DIGEST_BYTES, PackEntry

RECORD = struct.Struct(f">{DIGEST_BYTES}sIIIB")
"""A digest, the number of its pack, and the other fields of its `PackEntry`."""

_WHOLE_RECORD = struct.Struct(f"{RECORD.size}s")
_BUFFER_BYTES = 8 << 20
_PACKS_PER_PARTITION = 32
"""Sorting holds the GIL, so a partition must be small."""
_PARTITION_BITS_MAX = 12


class EntrySorter:
    """Collects the tables of about `pack_count` packs. Its methods raise sqlite3.Error."""

    def __init__(self, pack_count: int) -> None:
        bits = min((pack_count // _PACKS_PER_PARTITION).bit_length(), _PARTITION_BITS_MAX)
        self._shift = 16 - bits
        self._buffers = [bytearray() for _ in range(1 << bits)]
        self._buffered_bytes = 0
        self._db = sqlite3.connect("")
        self._db.executescript(
            "PRAGMA journal_mode = OFF; CREATE TABLE spilled (part INTEGER, records BLOB);"
        )

    def close(self) -> None:
        """Delete the temporary file."""
        self._db.close()

    def add(self, number: int, entries: Iterable[PackEntry]) -> None:
        """Add the table of a pack."""
        buffers, shift, encode = self._buffers, self._shift, RECORD.pack
        for digest, offset, length, compressed in entries:
            record = encode(digest, number, offset, length, compressed)
            buffers[(digest[0] << 8 | digest[1]) >> shift] += record
            self._buffered_bytes += len(record)
        if self._buffered_bytes >= _BUFFER_BYTES:
            with self._db:
                self._db.executemany("INSERT INTO spilled VALUES (?, ?)", enumerate(buffers))
            self._buffers, self._buffered_bytes = [bytearray() for _ in buffers], 0

    def partitions(self) -> Iterator[bytes]:
        """Yield all entries in order, as batches of concatenated `RECORD`s. Call it only once."""
        self._db.execute("CREATE INDEX by_part ON spilled (part)")
        for part, buffer in enumerate(self._buffers):
            for (records,) in self._db.execute(
                "SELECT records FROM spilled WHERE part = ?", [part]
            ):
                buffer.extend(records)
            yield b"".join(sorted([record for (record,) in _WHOLE_RECORD.iter_unpack(buffer)]))
            buffer.clear()
