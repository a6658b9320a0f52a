"""The frame codec, the send queue and the rate limit. test_iroh.py checks the format with iroh."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.security.peer_id import id_of, new_peer_key
from blixard.transport.relay import frames
from blixard.transport.relay.frames import Status
from blixard.transport.relay.send_queue import SendQueue
from blixard.transport.relay.server.limits import RateLimit

A, B = "aa" * 32, "bb" * 32


def test_datagram_frames_have_irohs_layout() -> None:
    batch, single = frames.pack_datagrams(A, [b"12", b"34", b"5", b"6"])
    assert batch.hex() == f"05{A}000002{b'12345'.hex()}"
    assert single.hex() == f"04{A}0036"
    assert frames.forwarded(batch, bytes.fromhex(B)).hex() == f"07{B}000002{b'12345'.hex()}"
    assert frames.forwarded(single, bytes.fromhex(B)).hex() == f"06{B}0036"


@given(st.lists(st.sampled_from([1, 2, 1200, 30_000, frames.DATAGRAM_BYTES_MAX]), max_size=12))
def test_packing_preserves_the_datagrams(sizes: list[int]) -> None:
    datagrams = [bytes([index]) * size for index, size in enumerate(sizes)]
    packed = list(frames.pack_datagrams(A, datagrams))
    assert all(len(frame) <= frames.BODY_BYTES_MAX for frame in packed)
    assert [d for frame in packed for d in frames.unpack_datagrams(frame)] == datagrams


def test_a_signature_is_valid_for_one_challenge_only() -> None:
    key = new_peer_key()
    answer = frames.client_auth(key, b"1" * 16)
    assert frames.verify_client_auth(answer, b"1" * 16) == id_of(key)
    assert frames.verify_client_auth(answer, b"2" * 16) is None


@pytest.mark.parametrize("protocol", frames.PROTOCOLS)
@pytest.mark.parametrize("status", Status)
def test_both_versions_report_a_status(protocol: str, status: Status) -> None:
    assert frames.problem_of(frames.status(protocol, status)) == frames.STATUS_TEXTS[status]


def test_a_denial_is_printable() -> None:
    assert frames.denial_reason(frames.denied("\x1b" + "x" * 150)) == "?" + "x" * 150


def test_a_flood_from_one_peer_neither_displaces_nor_delays_another() -> None:
    queue = SendQueue(10_000)
    dropped = sum(queue.put(A, bytes([n]) * 872) for n in range(50))
    dropped += queue.put(B, b"heartbeat")
    dropped += sum(queue.put(A, bytes([n]) * 872) for n in range(50, 100))
    queue.put_control(b"ping")
    sent = list(iter(queue.pop, None))
    assert (sent[0], sent[2]) == (b"ping", b"heartbeat")
    assert [frame[0] for frame in (sent[1], *sent[3:])] == list(range(91, 100))
    assert (dropped, queue.size) == (91, 0)


def test_the_rate_limit_allows_a_burst_and_charges_small_frames_more() -> None:
    rate = RateLimit(4096, now=0)
    assert rate.charge(4096, now=100) == 0
    assert rate.charge(4096, now=100) == 1
    assert rate.charge(1, now=101) == 0.5
    assert RateLimit(0, now=0).charge(10**9, now=0) == 0
