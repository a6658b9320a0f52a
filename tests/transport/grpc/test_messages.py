"""gRPC messages are reassembled however their data is fragmented."""

from __future__ import annotations

import gzip

import grpc
import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.transport.grpc.messages import CallRejected, MessageAssembler, frame_message

LIMIT = 100


@given(st.lists(st.binary(max_size=LIMIT), max_size=5), st.integers(1, 40))
def test_messages_arrive_intact_and_in_order(messages: list[bytes], size: int) -> None:
    data, assembler, found = b"".join(map(frame_message, messages)), MessageAssembler(LIMIT), []
    for at in range(0, len(data), size):
        found += assembler.add(data[at : at + size])
    assert found == messages
    assert assembler.size == 0


def test_oversized_message_is_rejected_from_its_length_prefix() -> None:
    with pytest.raises(CallRejected, match=f"of {LIMIT + 1} bytes") as caught:
        MessageAssembler(LIMIT).add(frame_message(bytes(LIMIT + 1))[:5])
    assert caught.value.status is grpc.StatusCode.RESOURCE_EXHAUSTED


def compressed_frame(data: bytes) -> bytes:
    return b"\x01" + frame_message(data)[1:]


def test_compressed_messages_are_decompressed_up_to_the_limit() -> None:
    assert MessageAssembler(LIMIT, "gzip").add(compressed_frame(gzip.compress(b"x" * LIMIT))) == [
        b"x" * LIMIT
    ]
    with pytest.raises(CallRejected, match="too long"):
        MessageAssembler(LIMIT, "gzip").add(compressed_frame(gzip.compress(bytes(50 * LIMIT))))


@pytest.mark.parametrize(
    ("encoding", "status"),
    [
        ("gzip", grpc.StatusCode.INTERNAL),
        ("snappy", grpc.StatusCode.UNIMPLEMENTED),
        ("", grpc.StatusCode.UNIMPLEMENTED),
    ],
)
def test_message_that_cannot_be_decompressed_is_rejected(
    encoding: str, status: grpc.StatusCode
) -> None:
    with pytest.raises(CallRejected) as caught:
        MessageAssembler(LIMIT, encoding).add(compressed_frame(b"no archive"))
    assert caught.value.status is status
