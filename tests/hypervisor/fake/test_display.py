"""The fake display's side of RFB, message by message."""

from __future__ import annotations

import itertools
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.hypervisor.fake.display import HEIGHT, VERSION, WIDTH, RfbServer

SCREEN = 4 + 12 + 4 * WIDTH * HEIGHT
UPDATE = struct.pack(">BBHHHH", 3, 0, 0, 0, WIDTH, HEIGHT)
TALK = b"".join(
    (
        bytes(20),  # SetPixelFormat
        struct.pack(">BxHii", 2, 2, 0, -223),  # SetEncodings
        struct.pack(">BBxxI", 4, 1, 0x61),  # KeyEvent
        struct.pack(">BBHH", 5, 1, 3, 4),  # PointerEvent
        struct.pack(">BxxxI", 6, 3) + b"cut",  # ClientCutText
        UPDATE,
    )
)


def begun() -> RfbServer:
    server = RfbServer("web1")
    assert server.greeting == VERSION
    assert server.feed(VERSION) == b"\x01\x01"
    assert server.feed(b"\x01") == bytes(4)
    hello = server.feed(b"\x01")
    assert struct.unpack(">HH", hello[:4]) == (WIDTH, HEIGHT)
    assert hello[-8:] == b"\0\0\0\x04web1"
    return server


@given(cuts=st.lists(st.integers(0, len(TALK)), max_size=8))
def test_however_it_is_cut_a_conversation_is_the_same(cuts: list[int]) -> None:
    server = begun()
    places = [0, *sorted(cuts), len(TALK)]
    said = b"".join(server.feed(TALK[start:end]) for start, end in itertools.pairwise(places))
    assert len(said) == SCREEN
    assert not server.ended
    assert len(server.feed(UPDATE * 2)) == 2 * SCREEN


@pytest.mark.parametrize(
    ("said", "answer"),
    [
        (b"RFB 003.003\n", b"this display supports only RFB 003.008"),
        (VERSION + b"\x02", b"this display does not support the security type"),
        (VERSION + b"\x01\x01\xff", b"web1"),
    ],
)
def test_what_it_does_not_know_ends_it(said: bytes, answer: bytes) -> None:
    server = RfbServer("web1")
    assert server.feed(said).endswith(answer)
    assert server.ended
    assert server.feed(UPDATE) == b""
