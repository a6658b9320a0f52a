"""Defines the format of a log segment: a header followed by consecutive records.

Segment header, 28 bytes, little endian::

    magic 8s | version u16 | reserved u16 | salt u32 | first index u64 | CRC u32 of the first 24

Record, 32 bytes plus the payload::

    marker 4s | head CRC u32 | length u32 | payload CRC u32 | index u64 | synced u64 | payload

``synced`` is the index up to which the log was known to be durable when the record was written.
This field distinguishes a torn write from corruption. The records of one write can reach the disk
in any order, so a valid record after an invalid record does not prove corruption. Corruption is
proven only if a later record's ``synced`` value is at least the index of the invalid record. No
record follows the last write before a shutdown, so corruption in that write is treated as a torn
write.

``index`` numbers the records consecutively and never decreases. A record's payload may logically
undo earlier records (see `blixard.consensus.storage.raft.record`), but record indexes are never
reused, so a ``synced`` value stays true.

Both record checksums are seeded with the segment's random salt, so neither a crafted payload nor a
stale disk block can pass as a record. The head of a record (length, payload CRC, index and
``synced``) has its own checksum. After an invalid record, the scan can therefore trust the
``synced`` values of later records without verifying their payloads.

The checksum is zlib's CRC-32. Like CRC-32C it detects every burst error of up to 32 bits, and the
standard library implements it in C. CRC-32C would add a dependency without being stronger.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

MAGIC = b"BLXDLOG\n"
VERSION = 1
MARKER = b"\xb1REC"
PAYLOAD_BYTES_MAX = 16 * 1024 * 1024

_SEGMENT = struct.Struct("<8sHHIQ")
_CRC = struct.Struct("<I")
_RECORD = struct.Struct("<4sI")
_HEAD = struct.Struct("<IIQQ")

SEGMENT_HEADER_BYTES = _SEGMENT.size + _CRC.size
RECORD_HEADER_BYTES = _RECORD.size + _HEAD.size


class ScanVerdict(Enum):
    """The result of scanning a segment."""

    CLEAN = "clean"  # every byte belongs to a valid record
    TORN = "torn"  # the last write is incomplete; all earlier records are valid
    CORRUPT = "corrupt"  # bytes have changed after they were synced


@dataclass(frozen=True, slots=True)
class SegmentHeader:
    """A segment's checksum salt and the index of its first record."""

    salt: int
    first_index: int


@dataclass(frozen=True, slots=True)
class Record:
    """One stored record. The module docstring explains ``synced``."""

    index: int
    synced: int
    payload: bytes


@dataclass(frozen=True, slots=True)
class ScanResult:
    """The valid records of a segment and a verdict on the bytes that follow them.

    ``end`` is the offset after the last valid record, where a torn segment must be truncated.
    ``detail`` describes the problem at ``end`` and is empty if there is none.
    """

    records: tuple[Record, ...]
    end: int
    verdict: ScanVerdict
    detail: str = ""


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Return the 28-byte header of a segment."""
    head = _SEGMENT.pack(MAGIC, VERSION, 0, header.salt, header.first_index)
    return head + _CRC.pack(zlib.crc32(head))


def decode_segment_header(data: bytes) -> SegmentHeader | str:
    """Return the header at the start of ``data``, or a description of the problem."""
    if len(data) < SEGMENT_HEADER_BYTES:
        return f"the segment header is truncated after {len(data)} bytes"
    magic, version, _, salt, first_index = _SEGMENT.unpack_from(data)
    if magic != MAGIC:
        return "the file does not start with a log segment header"
    (crc,) = _CRC.unpack_from(data, _SEGMENT.size)
    if crc != zlib.crc32(data[: _SEGMENT.size]):
        return "the segment header's checksum does not match"
    if version != VERSION:
        return f"unknown format version {version} (this program writes {VERSION})"
    return SegmentHeader(salt=salt, first_index=first_index)


def encode_records(payloads: Sequence[bytes], first_index: int, synced: int, salt: int) -> bytes:
    """Encode the consecutive records of one write, all with the same ``synced`` value."""
    crc32, pack, pack_head = zlib.crc32, _RECORD.pack, _HEAD.pack
    parts: list[bytes] = []
    for index, payload in enumerate(payloads, start=first_index):
        head = pack_head(len(payload), crc32(payload, salt), index, synced)
        parts += (pack(MARKER, crc32(head, salt)), head, payload)
    return b"".join(parts)


def scan(data: bytes, header: SegmentHeader) -> ScanResult:
    """Parse the records after the segment header. ``data`` must be the entire segment."""
    records: list[Record] = []
    offset = SEGMENT_HEADER_BYTES
    while offset < len(data):
        index = header.first_index + len(records)
        record = decode_record(data, offset, header.salt)
        if isinstance(record, str):
            witness = _find_witness(data, offset + 1, header.salt, index)
            if witness is None:
                return ScanResult(tuple(records), offset, ScanVerdict.TORN, record)
            detail = (
                f"{record}, but a later record at offset {witness} shows that this data had been "
                "synced"
            )
            return ScanResult(tuple(records), offset, ScanVerdict.CORRUPT, detail)
        if record.index != index:
            detail = f"found a record with index {record.index} where index {index} was expected"
            return ScanResult(tuple(records), offset, ScanVerdict.CORRUPT, detail)
        records.append(record)
        offset += RECORD_HEADER_BYTES + len(record.payload)
    return ScanResult(tuple(records), offset, ScanVerdict.CLEAN)


def _decode_head(data: bytes, offset: int, salt: int) -> tuple[int, int, int, int] | str:
    """Return a record's (length, payload CRC, index, synced), or a description of the problem."""
    if len(data) - offset < RECORD_HEADER_BYTES:
        return "a record header is truncated"
    marker, crc = _RECORD.unpack_from(data, offset)
    start = offset + _RECORD.size
    if marker != MARKER or crc != zlib.crc32(data[start : start + _HEAD.size], salt):
        return "no valid record header"
    return _HEAD.unpack_from(data, start)


def decode_record(data: bytes, offset: int, salt: int) -> Record | str:
    """Return the record at ``offset`` in ``data``, or a description of the problem."""
    head = _decode_head(data, offset, salt)
    if isinstance(head, str):
        return head
    length, crc, index, synced = head
    start = offset + RECORD_HEADER_BYTES
    payload = data[start : start + length]
    if len(payload) < length:
        return f"record {index} is truncated"
    if crc != zlib.crc32(payload, salt):
        return f"the payload of record {index} does not match its checksum"
    return Record(index=index, synced=synced, payload=payload)


def _find_witness(data: bytes, start: int, salt: int, index: int) -> int | None:
    """Find a record that was written after the record ``index`` had been synced.

    Such a record proves that damage to the record ``index`` is corruption and not a torn write.
    Returns the offset of the record found, or None.
    """
    while (start := data.find(MARKER, start)) != -1:
        head = _decode_head(data, start, salt)
        if not isinstance(head, str) and head[3] >= index:
            return start
        start += 1
    return None
