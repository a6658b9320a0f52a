"""Call frames round-trip however they are fragmented, and invalid frames are rejected."""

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


def parse_in_chunks(frames: FrameParser, data: bytes, size: int) -> list[tuple[int, bytes]]:
    found = []
    for at in range(0, len(data), size):
        frames.feed(data[at : at + size])
        while frame := frames.next_frame():
            found.append(frame)
    return found


@pytest.mark.parametrize("size", [1, 2, 3, 7, 64, 10_000])
def test_fragmented_call_is_reassembled(size: int) -> None:
    data = (
        framing.encode_opening(HEAD, b"request")
        + framing.encode_message(b"")
        + framing.encode_message(b"x" * 500)
    )
    frames = FrameParser(500, versioned=True)
    head, *rest = parse_in_chunks(frames, data, size)
    assert head[0] == FrameKind.HEAD
    assert framing.decode_head(head[1]) == HEAD
    assert rest == [(FrameKind.MESSAGE, each) for each in (b"request", b"", b"x" * 500)]
    assert frames.buffered_bytes == 0


def test_upload_bytes_follow_the_request_unframed() -> None:
    frames = FrameParser(versioned=True)
    frames.feed(framing.encode_opening(HEAD, b"request") + b"\xffimage")
    assert [frames.next_frame(), frames.next_frame()][1] == (FrameKind.MESSAGE, b"request")
    assert frames.take_unframed() == b"\xffimage"
    assert frames.take_unframed() == b""


@pytest.mark.parametrize("error", [ERROR, BlixardError(Code.INTERNAL, "")])
def test_error_keeps_its_details(error: BlixardError) -> None:
    ((kind, content),) = parse_in_chunks(FrameParser(), framing.encode_error(error), 9)
    assert kind == FrameKind.ERROR
    decoded = framing.decode_error(content)
    assert (decoded.code, decoded.message, decoded.field, decoded.retry_after) == (
        error.code,
        error.message,
        error.field,
        error.retry_after,
    )


def test_oversized_or_invalid_unicode_error_is_still_delivered() -> None:
    error = BlixardError(Code.NOT_FOUND, "\ud800" + "😀" * 100_000, field="ü" * 100_000)
    ((_, content),) = parse_in_chunks(FrameParser(), framing.encode_error(error), 100_000)
    assert framing.decode_error(content).message.startswith("?😀😀")


def test_another_version_is_refused_at_its_first_byte() -> None:
    frames = FrameParser(versioned=True)
    frames.feed(b"\x02")
    with pytest.raises(BlixardError, match="this node supports version 1") as caught:
        frames.next_frame()
    assert caught.value.code is Code.UNSUPPORTED


def test_oversized_message_is_rejected_from_its_header() -> None:
    frames = FrameParser(100)
    frames.feed(framing.encode_message(bytes(101))[:5])
    with pytest.raises(BlixardError, match="101 bytes is too long: at most 100") as caught:
        frames.next_frame()
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


@pytest.mark.parametrize("content", [b"", b"\xc1", b"\x90", b"\x91\x01", b"\x91\xa2\xff\xfe"])
def test_invalid_head_and_error_frames_are_rejected(content: bytes) -> None:
    with pytest.raises(BlixardError) as caught:
        framing.decode_head(content)
    assert caught.value.code is Code.INVALID_ARGUMENT
    with pytest.raises(BlixardError) as caught:
        framing.decode_error(content)
    assert caught.value.code is Code.INTERNAL


def test_head_from_a_later_version_may_have_more_fields() -> None:
    ((_, content), _) = parse_in_chunks(
        FrameParser(versioned=True), framing.encode_opening(HEAD, b""), 1000
    )
    assert content[0] == 0x98  # an array of eight
    assert framing.decode_head(b"\x99" + content[1:] + b"\xc0") == HEAD


def test_each_service_has_its_own_alpn_protocol() -> None:
    services = {method.service for method in METHODS}
    assert set(ALPNS) == services
    assert len(set(ALPNS.values())) == len(services)
    assert ALPNS["VmService"] == "blixard/vm/1"
    assert ALPNS["VmImageService"] == "blixard/vm-image/1"
