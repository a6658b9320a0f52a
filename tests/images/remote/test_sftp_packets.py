"""Short, late, false and endless replies."""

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
def test_any_order_and_any_shortness_give_the_content(
    stop: int | None, offset: int, seed: int
) -> None:
    draw = random.Random(seed)
    ahead = sftp.ReadAhead(offset, stop)
    asked: list[tuple[int, int, int]] = []
    got = b""
    while not ahead.is_done:
        asked += ahead.next_requests()
        assert len(asked) <= sftp.READ_AHEAD_REQUESTS
        id_, at, length = asked.pop(draw.randrange(len(asked)))
        part = CONTENT[at : at + draw.choice([length, length, draw.randint(1, length)])]
        ahead.on_reply(data(id_, part) if part else status(id_, sftp.EOF))
        got += b"".join(ahead.take_data())
        if ahead.ended:
            break
    assert got == CONTENT[offset:]


def test_an_early_end_is_an_end() -> None:
    ahead = sftp.ReadAhead(0, 10 * sftp.READ_BYTES)
    first, second, *_ = ahead.next_requests()
    ahead.on_reply(status(second[0], sftp.EOF))
    assert list(ahead.take_data()) == []
    ahead.on_reply(data(first[0], b"x" * sftp.READ_BYTES))
    assert b"".join(ahead.take_data()) == b"x" * sftp.READ_BYTES
    assert ahead.is_done and list(ahead.next_requests()) == []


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
def test_what_is_no_answer(packet: sftp.Packet) -> None:
    ahead = sftp.ReadAhead(0, None)
    assert next(iter(ahead.next_requests()))[0] == 1001
    with pytest.raises(sftp.ProtocolError):
        ahead.on_reply(packet)


def test_a_second_answer_is_refused() -> None:
    ahead = sftp.ReadAhead(0, None)
    _, second, *_ = ahead.next_requests()
    ahead.on_reply(data(second[0], b"x"))
    with pytest.raises(sftp.ProtocolError):
        ahead.on_reply(data(second[0], b"y"))


def test_packets_come_in_any_pieces() -> None:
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


def test_attributes() -> None:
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
