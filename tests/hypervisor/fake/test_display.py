"""The RFB server of the fake display."""

from __future__ import annotations

import itertools
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.hypervisor.fake.display import HEIGHT, VERSION, WIDTH, RfbServer

SCREEN = 4 + 12 + 4 * WIDTH * HEIGHT
UPDATE = struct.pack(">BBHHHH", 3, 0, 0, 0, WIDTH, HEIGHT)
CLIENT_MESSAGES = b"".join(
    (
        bytes(20),  # SetPixelFormat
        struct.pack(">BxHii", 2, 2, 0, -223),  # SetEncodings
        struct.pack(">BBxxI", 4, 1, 0x61),  # KeyEvent
        struct.pack(">BBHH", 5, 1, 3, 4),  # PointerEvent
        struct.pack(">BxxxI", 6, 3) + b"cut",  # ClientCutText
        UPDATE,
    )
)


def connected_server() -> RfbServer:
    server = RfbServer("web1")
    assert server.greeting == VERSION
    assert server.feed(VERSION) == b"\x01\x01"
    assert server.feed(b"\x01") == bytes(4)
    hello = server.feed(b"\x01")
    assert struct.unpack(">HH", hello[:4]) == (WIDTH, HEIGHT)
    assert hello[-8:] == b"\0\0\0\x04web1"
    return server


@given(cuts=st.lists(st.integers(0, len(CLIENT_MESSAGES)), max_size=8))
def test_output_does_not_depend_on_how_the_input_is_split(cuts: list[int]) -> None:
    server = connected_server()
    offsets = [0, *sorted(cuts), len(CLIENT_MESSAGES)]
    output = b"".join(
        server.feed(CLIENT_MESSAGES[start:end]) for start, end in itertools.pairwise(offsets)
    )
    assert len(output) == SCREEN
    assert not server.ended
    assert len(server.feed(UPDATE * 2)) == 2 * SCREEN


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (b"RFB 003.003\n", b"this display supports only RFB 003.008"),
        (VERSION + b"\x02", b"this display does not support the security type"),
        (VERSION + b"\x01\x01\xff", b"web1"),
    ],
)
def test_unsupported_input_ends_the_connection(sent: bytes, answer: bytes) -> None:
    server = RfbServer("web1")
    assert server.feed(sent).endswith(answer)
    assert server.ended
    assert server.feed(UPDATE) == b""
