"""Defines the format of a usage history file. Does no I/O.

A *range* is a period that can be queried, such as the last hour or the last week. Each range is
divided into *steps* of equal length, and has a ring buffer with one record per step.

::

    open records    one per range: the step that is still receiving samples
    rings           one per range: the finished step N is in slot N modulo the ring's length

A record is its step number (Unix time divided by the step's length), its number of samples, the
averages of `blixard.usage.rates.MEASURES` as 32-bit floats, and a CRC-32, all little-endian.

Each record is valid on its own, so the file needs no header and no recovery. A record that is zero,
torn or from another format fails its checksum, and appears as a gap in the history. The open
records are adjacent, so that a sample usually changes only two pages of the file.

Up to version 0.19.0, a record lacked the last measure. Such a file is recognized by its size.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from blixard.model.requests.usage import GetLocalUsageReply, Usage, UsageRange
from blixard.usage.rates import MEASURES, from_values, to_values, window_ms

_BODY = struct.Struct(f"<II{len(MEASURES)}f")
_CHECKSUM_SEED = 1  # the version of the format
_RANGES = tuple(UsageRange)

RECORD_BYTES = _BODY.size + 4
OPEN_RECORDS_BYTES = len(_RANGES) * RECORD_BYTES
*_RING_OFFSETS, FILE_BYTES = accumulate(
    (usage_range.steps * RECORD_BYTES for usage_range in _RANGES), initial=OPEN_RECORDS_BYTES
)

_SHORT_RECORD_BYTES = RECORD_BYTES - 4
SHORT_FILE_BYTES = FILE_BYTES // RECORD_BYTES * _SHORT_RECORD_BYTES


class _Record(NamedTuple):
    step: int
    samples: int
    values: Sequence[float]


def writes_for(open_records: bytes, sample: Usage) -> list[tuple[int, bytes]]:
    """Return the writes, as offset and data, that add a sample to a file.

    The open records are written last, so that a crash between two writes loses only the new sample.

    :param open_records: the first `OPEN_RECORDS_BYTES` of the file.
    """
    writes, updated, values = [], [], to_values(sample)
    for index, usage_range in enumerate(_RANGES):
        step = sample.at_ms // (usage_range.step_seconds * 1000)
        record = _decode(open_records, index * RECORD_BYTES)
        if record is not None and record.step == step:
            samples = record.samples + 1
            means = [
                mean + (value - mean) / samples
                for mean, value in zip(record.values, values, strict=True)
            ]
            updated.append(_Record(step, samples, means))
            continue
        if record is not None:
            slot = record.step % usage_range.steps
            writes.append((_RING_OFFSETS[index] + slot * RECORD_BYTES, _encode(record)))
        updated.append(_Record(step, 1, values))
    return [*writes, (0, b"".join(map(_encode, updated)))]


def read_range(
    content: bytes, usage_range: UsageRange, *, now_ms: int, node: str
) -> GetLocalUsageReply:
    """Return the points of a range from the content of a file, oldest first."""
    index, step_ms = _RANGES.index(usage_range), usage_range.step_seconds * 1000
    start_ms, end_ms = window_ms(usage_range, now_ms)
    offsets = [_RING_OFFSETS[index] + slot * RECORD_BYTES for slot in range(usage_range.steps)]
    records = (_decode(content, offset) for offset in (*offsets, index * RECORD_BYTES))
    by_step = {
        record.step: record
        for record in records
        if record is not None and start_ms <= record.step * step_ms <= end_ms
    }
    ordered = [by_step[step] for step in sorted(by_step)]
    return GetLocalUsageReply(
        points=tuple(
            from_values(record.values, at_ms=record.step * step_ms, node=node) for record in ordered
        ),
        sample_counts=tuple(record.samples for record in ordered),
    )


def in_current_format(content: bytes) -> bytes:
    """Return the content of a file, with a waiting time of 0 added to records that have none."""
    if len(content) != SHORT_FILE_BYTES:
        return content
    records = []
    for end in range(_SHORT_RECORD_BYTES, len(content) + 1, _SHORT_RECORD_BYTES):
        body, checksum = content[end - _SHORT_RECORD_BYTES : end - 4], content[end - 4 : end]
        extended = body + bytes(4)
        is_valid = checksum == _checksum(body)
        records.append(extended + _checksum(extended) if is_valid else bytes(RECORD_BYTES))
    return b"".join(records)


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body, _CHECKSUM_SEED).to_bytes(4, "little")


def _encode(record: _Record) -> bytes:
    body = _BODY.pack(record.step, record.samples, *record.values)
    return body + _checksum(body)


def _decode(content: bytes, offset: int) -> _Record | None:
    body = content[offset : offset + _BODY.size]
    if content[offset + _BODY.size : offset + RECORD_BYTES] != _checksum(body):
        return None
    step, samples, *values = _BODY.unpack(body)
    return _Record(step, samples, values)
