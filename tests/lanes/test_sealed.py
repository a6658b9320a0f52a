"""Sealed frames show nothing, and open only as and where they were sent."""

from __future__ import annotations

import os
import socket
from contextlib import closing

import pytest

from blixard.lanes import sealed
from blixard.lanes.ports import LinkBroken
from blixard.lanes.sealed import TAG_BYTES, Direction, SealedLink

SECRET = os.urandom(64)
HEADER, BODY = b"a header", b"the body of a frame"


def on_the_wire(frames: int) -> list[bytes]:
    """So many equal frames of who dialled, and its end."""
    ours, wire = socket.socketpair()
    link, seen = SealedLink(ours, "b", SECRET, dialled=True), []
    with wire:
        for _ in range(frames):
            link.send(HEADER, BODY)
            seen.append(wire.recv(4096))
        link.close()
        return [*seen, wire.recv(4096)]


def received(data: bytes, secret: bytes = SECRET, *, dialled: bool = False) -> int:
    """How many frames there are before the end in order."""
    ours, wire = socket.socketpair()
    count = 0
    with wire, closing(SealedLink(ours, "a", secret, dialled=dialled)) as link:
        wire.sendall(data)
        wire.shutdown(socket.SHUT_WR)
        while (frame := link.receive()) is not None:
            assert (frame[0], bytes(frame[1])) == (HEADER, BODY)
            count += 1
    return count


def test_nothing_is_to_be_seen_and_no_two_frames_are_alike() -> None:
    first, second, end = on_the_wire(2)
    assert HEADER not in first and BODY not in first
    assert not any(first[at : at + 8] in second for at in range(len(first) - 8))
    assert received(first + second + end) == 2


def test_any_bit_that_is_changed_ends_the_link() -> None:
    data = b"".join(on_the_wire(1))
    for at in range(len(data)):
        changed = bytearray(data)
        changed[at] ^= 1 << at % 8
        with pytest.raises(LinkBroken, match="changed on the way"):
            received(changed)


@pytest.mark.parametrize("order", [(0, 0, 1, 2), (1, 0, 2), (1, 2), (0, 2), (0, 1)], ids=str)
def test_frames_that_are_repeated_swapped_or_left_out_end_it(order: tuple[int, ...]) -> None:
    frames = on_the_wire(2)
    with pytest.raises(LinkBroken):
        received(b"".join(frames[number] for number in order))


def test_frames_open_neither_for_their_sender_nor_on_another_lane() -> None:
    data = b"".join(on_the_wire(1))
    with pytest.raises(LinkBroken, match="changed on the way"):
        received(data, dialled=True)
    with pytest.raises(LinkBroken, match="changed on the way"):
        received(data, SECRET[:32] + os.urandom(32))


def test_both_sides_change_their_keys_in_step(monkeypatch: pytest.MonkeyPatch) -> None:
    with_one_key = on_the_wire(5)
    monkeypatch.setattr(sealed, "MESSAGES_A_KEY", 4)
    frames = on_the_wire(5)
    assert [a == b for a, b in zip(frames, with_one_key, strict=True)] == [True] + [False] * 5
    assert received(b"".join(frames)) == 5


def test_the_bytes_stay_as_they_are() -> None:
    """Members of other versions have to open them."""
    message = memoryview(bytearray(4 + TAG_BYTES))
    Direction(bytes(64), b"dialled").seal(b"lane", message)
    assert message.hex() == "20818687dfddd65487b2e194a10e85ad824c27e8"
