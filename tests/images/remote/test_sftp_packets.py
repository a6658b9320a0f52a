"""The SFTP packet decoder and read-ahead, with short, reordered and invalid replies."""

from __future__ import annotations

import random
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.images.remote import sftp

CONTENT = random.Random(1).randbytes(3 * 1024 * 1024 + 17)


def reply(kind: int, id_: int, payload: bytes) -> bytes:
    return struct.pack(">IBI", len(payload) + 5, kind, id_) + payload


def data(id_: int, content: bytes) -> sftp.Packet:
    return sftp.Packet(sftp.DATA, id_, struct.pack(">I", len(content)) + content)


def status(id_: int, code: int) -> sftp.Packet:
    return sftp.Packet(sftp.STATUS, id_, struct.pack(">I", code))


@pytest.mark.parametrize("stop", [len(CONTENT), None])
@pytest.mark.parametrize("offset", [0, 12345, len(CONTENT)])
@pytest.mark.parametrize("seed", range(3))
def test_reordered_and_short_replies_give_the_content(
    stop: int | None, offset: int, seed: int
) -> None:
    rng = random.Random(seed)
    read_ahead = sftp.ReadAhead(offset, stop)
    requested: list[tuple[int, int, int]] = []
    got = b""
    while not read_ahead.is_done:
        requested += read_ahead.next_requests()
        assert len(requested) <= sftp.READ_AHEAD_REQUESTS
        id_, at, length = requested.pop(rng.randrange(len(requested)))
        part = CONTENT[at : at + rng.choice([length, length, rng.randint(1, length)])]
        read_ahead.on_reply(data(id_, part) if part else status(id_, sftp.EOF))
        got += b"".join(read_ahead.take_data())
        if read_ahead.ended:
            break
    assert got == CONTENT[offset:]


def test_early_eof_ends_the_read() -> None:
    read_ahead = sftp.ReadAhead(0, 10 * sftp.READ_BYTES)
    first, second, *_ = read_ahead.next_requests()
    read_ahead.on_reply(status(second[0], sftp.EOF))
    assert list(read_ahead.take_data()) == []
    read_ahead.on_reply(data(first[0], b"x" * sftp.READ_BYTES))
    assert b"".join(read_ahead.take_data()) == b"x" * sftp.READ_BYTES
    assert read_ahead.is_done and list(read_ahead.next_requests()) == []


@pytest.mark.parametrize(
    "packet",
    [
        data(999_999, b"x"),
        data(0, b"x"),
        sftp.Packet(sftp.DATA, 1001, struct.pack(">I", 10) + b"short"),
        sftp.Packet(sftp.DATA, 1001, b""),
        data(1001, b""),
        data(1001, b"x" * (sftp.READ_BYTES + 1)),
        status(1001, 4),
        sftp.Packet(sftp.HANDLE, 1001, b"\0\0\0\0"),
    ],
)
def test_invalid_reply_is_a_protocol_error(packet: sftp.Packet) -> None:
    read_ahead = sftp.ReadAhead(0, None)
    assert next(iter(read_ahead.next_requests()))[0] == 1001
    with pytest.raises(sftp.ProtocolError):
        read_ahead.on_reply(packet)


def test_duplicate_reply_is_refused() -> None:
    read_ahead = sftp.ReadAhead(0, None)
    _, second, *_ = read_ahead.next_requests()
    read_ahead.on_reply(data(second[0], b"x"))
    with pytest.raises(sftp.ProtocolError):
        read_ahead.on_reply(data(second[0], b"y"))


def test_packets_are_decoded_from_any_fragmentation() -> None:
    stream = reply(sftp.DATA, 7, b"abc") + reply(sftp.STATUS, 8, b"\0\0\0\1")
    for size in (1, 3, len(stream)):
        packets = sftp.PacketDecoder()
        got = [
            p for at in range(0, len(stream), size) for p in packets.feed(stream[at : at + size])
        ]
        assert got == [sftp.Packet(sftp.DATA, 7, b"abc"), sftp.Packet(sftp.STATUS, 8, b"\0\0\0\1")]


@pytest.mark.parametrize("length", [0, 4, sftp.PACKET_BYTES_MAX + 1, 0xFFFFFFFF])
def test_an_impossible_length_is_refused_at_once(length: int) -> None:
    with pytest.raises(sftp.ProtocolError):
        list(sftp.PacketDecoder().feed(struct.pack(">I", length)))


def test_attributes_are_decoded() -> None:
    payload = struct.pack(">IQIIIII", 1 | 2 | 4 | 8, 1 << 40, 1, 2, 0o100644, 5, 6)
    assert sftp.decode_attributes(sftp.Packet(sftp.ATTRS, 1, payload)) == sftp.Attributes(
        size=1 << 40, mode=0o100644, modified=6
    )
    assert sftp.decode_attributes(sftp.Packet(sftp.ATTRS, 1, b"\0\0\0\0")) == sftp.Attributes()


@given(st.binary(max_size=200))
def test_any_bytes_are_packets_or_a_protocol_error(junk: bytes) -> None:
    try:
        for packet in sftp.PacketDecoder().feed(junk):
            for read in (sftp.decode_attributes, lambda p: p.string, lambda p: p.status):
                try:
                    read(packet)
                except sftp.ProtocolError:
                    continue
    except sftp.ProtocolError:
        return
