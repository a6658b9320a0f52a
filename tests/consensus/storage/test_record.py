"""The segment format, and how intact, torn and corrupt segments are distinguished."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.consensus.storage.record import (
    MARKER,
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    Record,
    ScanResult,
    ScanVerdict,
    SegmentHeader,
    decode_segment_header,
    encode_records,
    encode_segment_header,
    scan,
)

# A batch holds the payloads of one write. Each batch of a segment is synced before the next.
batches = st.lists(st.lists(st.binary(max_size=60), min_size=1, max_size=4), min_size=1, max_size=5)
headers = st.builds(
    SegmentHeader, salt=st.integers(0, 2**32 - 1), first_index=st.integers(1, 2**40)
)


def encode_record(record: Record, salt: int) -> bytes:
    """Encode one record for a segment with the given salt."""
    return encode_records((record.payload,), record.index, record.synced, salt)


def build(header: SegmentHeader, written: list[list[bytes]]) -> tuple[bytes, list[Record]]:
    data, records = encode_segment_header(header), []
    for batch in written:
        synced = header.first_index + len(records) - 1
        for payload in batch:
            record = Record(header.first_index + len(records), synced, payload)
            records.append(record)
            data += encode_record(record, header.salt)
    return data, records


def ends(records: list[Record]) -> list[int]:
    """Offset of each record's end."""
    offsets, offset = [], SEGMENT_HEADER_BYTES
    for record in records:
        offset += RECORD_HEADER_BYTES + len(record.payload)
        offsets.append(offset)
    return offsets


@given(headers, batches)
def test_segment_round_trips(header: SegmentHeader, written: list[list[bytes]]) -> None:
    data, records = build(header, written)
    assert decode_segment_header(data) == header
    assert scan(data, header) == ScanResult(tuple(records), len(data), ScanVerdict.CLEAN)


@given(headers, batches, st.data())
def test_truncation_keeps_every_earlier_record(
    header: SegmentHeader, written: list[list[bytes]], data: st.DataObject
) -> None:
    content, records = build(header, written)
    cut = data.draw(st.integers(SEGMENT_HEADER_BYTES, len(content)))
    complete = sum(end <= cut for end in ends(records))
    found = scan(content[:cut], header)
    assert found.records == tuple(records[:complete])
    at_boundary = cut in (SEGMENT_HEADER_BYTES, *ends(records))
    assert found.verdict is (ScanVerdict.CLEAN if at_boundary else ScanVerdict.TORN)


@settings(max_examples=400)
@given(headers, batches, st.data())
def test_flipped_byte_is_corruption_unless_it_is_in_the_last_write(
    header: SegmentHeader, written: list[list[bytes]], data: st.DataObject
) -> None:
    content, records = build(header, written)
    position = data.draw(st.integers(SEGMENT_HEADER_BYTES, len(content) - 1))
    flipped = bytearray(content)
    flipped[position] ^= data.draw(st.integers(1, 255))
    hit = sum(end <= position for end in ends(records))
    found = scan(bytes(flipped), header)
    assert found.records == tuple(records[:hit])
    in_last_write = hit >= len(records) - len(written[-1])
    assert found.verdict is (ScanVerdict.TORN if in_last_write else ScanVerdict.CORRUPT)


@given(headers, st.integers(0, SEGMENT_HEADER_BYTES - 1), st.integers(1, 255))
def test_flipped_byte_in_the_segment_header_is_detected(
    header: SegmentHeader, position: int, mask: int
) -> None:
    data = bytearray(encode_segment_header(header))
    data[position] ^= mask
    assert isinstance(decode_segment_header(bytes(data)), str)


def test_pages_of_one_write_that_arrive_out_of_order_are_torn_not_corrupt() -> None:
    header = SegmentHeader(salt=7, first_index=1)
    data, records = build(header, [[b"synced"], [b"a" * 4096, b"b" * 4096, b"c"]])
    first, second = ends(records)[:2]
    holed = data[:first] + bytes(second - first) + data[second:]
    assert scan(holed, header) == ScanResult(
        (records[0],), first, ScanVerdict.TORN, "no valid record header"
    )


def test_payload_that_resembles_a_later_record_does_not_imply_corruption() -> None:
    header = SegmentHeader(salt=0xC0FFEE, first_index=1)
    disguised = encode_record(Record(index=9, synced=8, payload=b"x"), salt=0)
    assert disguised.startswith(MARKER)
    data, records = build(header, [[b"synced"], [disguised]])
    assert scan(data[:-1], header).verdict is ScanVerdict.TORN
    assert scan(data[:-1], header).records == (records[0],)


def test_zeros_after_the_end_are_torn() -> None:
    header = SegmentHeader(salt=1, first_index=5)
    data, records = build(header, [[b"one"]])
    assert scan(data + bytes(4096), header) == ScanResult(
        tuple(records), len(data), ScanVerdict.TORN, "no valid record header"
    )


def test_a_record_out_of_order_is_corrupt() -> None:
    header = SegmentHeader(salt=1, first_index=1)
    data = encode_segment_header(header) + encode_record(Record(2, 0, b"two"), header.salt)
    assert scan(data, header).verdict is ScanVerdict.CORRUPT


def test_unknown_format_version_is_reported() -> None:
    import struct
    import zlib

    head = struct.pack("<8sHHIQ", b"BLXDLOG\n", 9, 0, 0, 1)
    found = decode_segment_header(head + struct.pack("<I", zlib.crc32(head)))
    assert found == "unknown format version 9 (this program writes 1)"
