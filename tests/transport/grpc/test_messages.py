"""gRPC's messages, however the data that carries them is cut."""

from __future__ import annotations

import gzip

import grpc
import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.transport.grpc.messages import CallRejected, MessageAssembler, frame_message

LIMIT = 100


@given(st.lists(st.binary(max_size=LIMIT), max_size=5), st.integers(1, 40))
def test_messages_arrive_whole_and_in_order(messages: list[bytes], size: int) -> None:
    data, assembler, found = b"".join(map(frame_message, messages)), MessageAssembler(LIMIT), []
    for at in range(0, len(data), size):
        found += assembler.add(data[at : at + size])
    assert found == messages
    assert assembler.size == 0


def test_one_that_is_too_long_is_refused_by_its_head() -> None:
    with pytest.raises(CallRejected, match=f"of {LIMIT + 1} bytes") as caught:
        MessageAssembler(LIMIT).add(frame_message(bytes(LIMIT + 1))[:5])
    assert caught.value.status is grpc.StatusCode.RESOURCE_EXHAUSTED


def packed(data: bytes) -> bytes:
    return b"\x01" + frame_message(data)[1:]


def test_packed_ones_are_unpacked_up_to_the_limit() -> None:
    assert MessageAssembler(LIMIT, "gzip").add(packed(gzip.compress(b"x" * LIMIT))) == [
        b"x" * LIMIT
    ]
    with pytest.raises(CallRejected, match="too long"):
        MessageAssembler(LIMIT, "gzip").add(packed(gzip.compress(bytes(50 * LIMIT))))


@pytest.mark.parametrize(
    ("encoding", "status"),
    [
        ("gzip", grpc.StatusCode.INTERNAL),
        ("snappy", grpc.StatusCode.UNIMPLEMENTED),
        ("", grpc.StatusCode.UNIMPLEMENTED),
    ],
)
def test_what_cannot_be_unpacked_is_refused(encoding: str, status: grpc.StatusCode) -> None:
    with pytest.raises(CallRejected) as caught:
        MessageAssembler(LIMIT, encoding).add(packed(b"no archive"))
    assert caught.value.status is status
