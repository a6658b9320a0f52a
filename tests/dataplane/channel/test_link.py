"""Frames over real sockets: whole, in order, bounded, and ended from either side."""

from __future__ import annotations

import os
import random
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from blixard.dataplane.channel.handshake import set_tcp_options
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import MAX_BODY_BYTES, MAX_HEADER_BYTES, Link, LinkBrokenError
from blixard.model.transfer import Carrier
from tests.support.security.certificates import certificates

Pair = tuple[socket.socket, socket.socket]


def tcp_pair() -> Pair:
    with socket.create_server(("127.0.0.1", 0)) as server:
        dialled = socket.create_connection(server.getsockname())
        return dialled, server.accept()[0]


def tls_pair() -> Pair:
    known = certificates()
    plain = tcp_pair()
    with ThreadPoolExecutor(1) as other:
        dialled = other.submit(
            known.client_context().wrap_socket, plain[0], server_hostname="localhost"
        )
        accepted = known.server_context().wrap_socket(plain[1], server_side=True)
        return dialled.result(), accepted


PAIRS = {"unix": socket.socketpair, "tcp": tcp_pair, "tls": tls_pair}


@pytest.fixture(params=PAIRS)
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    pair = PAIRS[request.param]()
    yield pair
    for end in pair:
        end.close()


@pytest.fixture
def links(pair: Pair) -> Iterator[tuple[SocketLink, SocketLink]]:
    links = SocketLink(pair[0], "b", Carrier.LANE), SocketLink(pair[1], "a", Carrier.LANE)
    yield links
    for link in links:
        link.close()


def test_frames_arrive_whole_and_in_order(links: tuple[Link, Link]) -> None:
    draw = random.Random(1)
    sizes = [(0, 0), (0, 5), (7, 0), (MAX_HEADER_BYTES, MAX_BODY_BYTES)]
    sizes += [(draw.randrange(3000), draw.randrange(MAX_BODY_BYTES)) for _ in range(20)]
    frames = [(os.urandom(header), os.urandom(body)) for header, body in sizes]

    def send_all(link: Link) -> None:
        for header, body in frames:
            link.send(header, memoryview(body))

    with ThreadPoolExecutor(2) as senders:  # both directions at once
        sent = [senders.submit(send_all, link) for link in links]
        for link in links:
            for expected in frames:
                frame = link.receive_snapshot()
                assert frame is not None
                assert (frame[0], bytes(frame[1])) == expected
    for one in sent:
        one.result()


def test_what_the_wire_has_taken_is_known(links: tuple[Link, Link]) -> None:
    a, b = links
    before = a.send_stats()
    for _ in range(3):
        a.send(b"", b"x" * 100_000)
        b.receive_snapshot()
    b.send(b"thanks", b"")
    a.receive_snapshot()
    after = a.send_stats()
    assert 300_000 <= after.bytes - before.bytes < 310_000
    assert after.seconds >= before.seconds  # TCP's count goes by some milliseconds


def test_a_patient_link_outlasts_a_peer_that_reads_nothing() -> None:
    """The kernel ends others after a while (tcp(7)): a disk may stand still for longer."""
    one, other = tcp_pair()
    with other:
        set_tcp_options(one)
        assert one.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) > 0
        link = SocketLink(one, "b", Carrier.LANE)
        link.disable_send_timeout()
        assert one.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 0
        link.close()


def test_what_was_sent_arrives_before_the_end(links: tuple[Link, Link]) -> None:
    a, b = links
    a.send(b"last words", b"x" * 1000)
    a.close()
    frame = b.receive_snapshot()
    assert frame is not None
    assert frame[0] == b"last words"
    assert b.receive_snapshot() is None


@pytest.mark.parametrize("left", [b"", b"\0\0", struct.pack(">II", 5, 0) + b"abc"])
def test_a_peer_that_is_gone_is_no_end_in_order(pair: Pair, left: bytes) -> None:
    link = SocketLink(pair[0], "b", Carrier.LANE)
    pair[1].sendall(left)
    pair[1].close()
    with pytest.raises(LinkBrokenError, match="the connection to b failed"):
        link.receive_snapshot()
    link.close()


@pytest.mark.parametrize(
    "lengths", [(MAX_HEADER_BYTES + 1, 0), (0, MAX_BODY_BYTES + 1), (2**32 - 1, 1)]
)
def test_a_frame_that_is_too_large_is_refused(pair: Pair, lengths: tuple[int, int]) -> None:
    link = SocketLink(pair[0], "b", Carrier.LANE)
    pair[1].sendall(struct.pack(">II", *lengths))
    with pytest.raises(LinkBrokenError, match="b sent an invalid frame"):
        link.receive_snapshot()
    for header, body in [(MAX_HEADER_BYTES + 1, 0), (0, MAX_BODY_BYTES + 1)]:
        with pytest.raises(ValueError, match="the frame is too large"):
            link.send(bytes(header), bytes(body))
    link.close()


def test_closing_wakes_who_waits(links: tuple[Link, Link]) -> None:
    """One thread waits for a frame, another for a peer that reads nothing."""
    a, _ = links
    sent = threading.Semaphore(0)

    def send_without_end() -> None:
        while True:
            a.send(b"", bytes(MAX_BODY_BYTES))
            sent.release()

    with ThreadPoolExecutor(2) as threads:
        waiting: list[Future[object]] = [
            threads.submit(a.receive_snapshot),
            threads.submit(send_without_end),
        ]
        while sent.acquire(timeout=0.2):
            pass  # until the socket takes no more
        started = time.monotonic()
        a.close()
        for one in waiting:
            with pytest.raises(LinkBrokenError, match="was closed"):
                one.result()
    assert time.monotonic() - started < 60, "it waited for the peer"
    a.close()
    with pytest.raises(LinkBrokenError, match="was closed"):
        a.receive_snapshot()
    with pytest.raises(LinkBrokenError, match="was closed"):
        a.send(b"")


def test_a_frame_arrives_that_comes_in_parts_of_records() -> None:
    known, (dialled, near), (far, accepted) = certificates(), tcp_pair(), tcp_pair()

    def forward(source: socket.socket, target: socket.socket, most: int) -> None:
        while data := source.recv(most):
            target.sendall(data)
            time.sleep(0.001)
        target.close()

    with ThreadPoolExecutor(4) as pool:
        pool.submit(forward, near, far, 5000)
        pool.submit(forward, far, near, 5000)
        client = pool.submit(
            known.client_context().wrap_socket, dialled, server_hostname="localhost"
        )
        server = known.server_context().wrap_socket(accepted, server_side=True)
        links = (
            SocketLink(client.result(), "b", Carrier.LANE),
            SocketLink(server, "a", Carrier.LANE),
        )
        body = random.Random(1).randbytes(60_000)
        links[0].send(b"whole", body)
        received = pool.submit(links[1].receive_snapshot)
        try:
            assert received.result(10) == (b"whole", body)
        finally:
            for link in links:
                link.close()
