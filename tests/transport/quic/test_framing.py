"""Frames of a call: what goes in comes out, in whatever pieces, and nothing else gets through."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import METHODS
from blixard.transport.quic import framing
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.framing import FrameKind, FrameParser, Head

HEAD = Head(
    "VmService/CreateVm", "id-1", 2.5, "ansible", "Bearer blx_x", incarnation=3, principal=b"p"
)
ERROR = BlixardError(Code.CONFLICT, "read ✗ again", field="spec.labels[ü]", retry_after=1.5)


def taken(frames: FrameParser, data: bytes, size: int) -> list[tuple[int, bytes]]:
    found = []
    for at in range(0, len(data), size):
        frames.feed(data[at : at + size])
        while frame := frames.next_frame():
            found.append(frame)
    return found


@pytest.mark.parametrize("size", [1, 2, 3, 7, 64, 10_000])
def test_a_call_in_pieces(size: int) -> None:
    data = (
        framing.encode_opening(HEAD, b"request")
        + framing.encode_message(b"")
        + framing.encode_message(b"x" * 500)
    )
    frames = FrameParser(500, versioned=True)
    head, *rest = taken(frames, data, size)
    assert head[0] == FrameKind.HEAD
    assert framing.decode_head(head[1]) == HEAD
    assert rest == [(FrameKind.MESSAGE, each) for each in (b"request", b"", b"x" * 500)]
    assert frames.buffered_bytes == 0


def test_an_uploads_bytes_follow_its_request() -> None:
    frames = FrameParser(versioned=True)
    frames.feed(framing.encode_opening(HEAD, b"request") + b"\xffimage")
    assert [frames.next_frame(), frames.next_frame()][1] == (FrameKind.MESSAGE, b"request")
    assert frames.take_unframed() == b"\xffimage"
    assert frames.take_unframed() == b""


@pytest.mark.parametrize("error", [ERROR, BlixardError(Code.INTERNAL, "")])
def test_an_error_keeps_its_parts(error: BlixardError) -> None:
    ((kind, content),) = taken(FrameParser(), framing.encode_error(error), 9)
    assert kind == FrameKind.ERROR
    back = framing.decode_error(content)
    assert (back.code, back.message, back.field, back.retry_after) == (
        error.code,
        error.message,
        error.field,
        error.retry_after,
    )


def test_an_error_that_is_too_long_or_no_text_arrives_all_the_same() -> None:
    error = BlixardError(Code.NOT_FOUND, "\ud800" + "😀" * 100_000, field="ü" * 100_000)
    ((_, content),) = taken(FrameParser(), framing.encode_error(error), 100_000)
    assert framing.decode_error(content).message.startswith("?😀😀")


def test_another_version_is_refused_at_its_first_byte() -> None:
    frames = FrameParser(versioned=True)
    frames.feed(b"\x02")
    with pytest.raises(BlixardError, match="this is version 1") as caught:
        frames.next_frame()
    assert caught.value.code is Code.UNSUPPORTED


def test_a_message_that_is_too_long_is_refused_before_it_comes() -> None:
    frames = FrameParser(100)
    frames.feed(framing.encode_message(bytes(101))[:5])
    with pytest.raises(BlixardError, match="101 bytes are too many: at most 100") as caught:
        frames.next_frame()
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


@pytest.mark.parametrize("content", [b"", b"\xc1", b"\x90", b"\x91\x01", b"\x91\xa2\xff\xfe"])
def test_what_is_no_head_and_no_error(content: bytes) -> None:
    with pytest.raises(BlixardError) as caught:
        framing.decode_head(content)
    assert caught.value.code is Code.INVALID_ARGUMENT
    with pytest.raises(BlixardError) as caught:
        framing.decode_error(content)
    assert caught.value.code is Code.INTERNAL


def test_a_head_of_a_later_version_may_say_more() -> None:
    ((_, content), _) = taken(FrameParser(versioned=True), framing.encode_opening(HEAD, b""), 1000)
    assert content[0] == 0x98  # an array of eight
    assert framing.decode_head(b"\x99" + content[1:] + b"\xc0") == HEAD


def test_each_service_has_a_protocol_of_its_own() -> None:
    services = {method.service for method in METHODS}
    assert set(ALPNS) == services
    assert len(set(ALPNS.values())) == len(services)
    assert ALPNS["VmService"] == "blixard/vm/1"
    assert ALPNS["VmImageService"] == "blixard/vm-image/1"
