"""Frames over real sockets: ordering, size limits, and closing from either side."""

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

from blixard import syscalls
from blixard.dataplane import send_queue
from blixard.dataplane.channel.handshake import set_tcp_options
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import MAX_BODY_BYTES, MAX_HEADER_BYTES, Link, LinkBrokenError
from blixard.model.transfer import Carrier
from tests.support.security.certificates import certificates

Pair = tuple[socket.socket, socket.socket]


def tcp_pair() -> Pair:
    with socket.create_server(("127.0.0.1", 0)) as server:
        client_socket = socket.create_connection(server.getsockname())
        return client_socket, server.accept()[0]


def tls_pair() -> Pair:
    certs = certificates()
    plain = tcp_pair()
    with ThreadPoolExecutor(1) as other:
        client_socket = other.submit(
            certs.client_context().wrap_socket, plain[0], server_hostname="localhost"
        )
        accepted = certs.server_context().wrap_socket(plain[1], server_side=True)
        return client_socket.result(), accepted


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


def test_frames_arrive_complete_and_in_order(links: tuple[Link, Link]) -> None:
    rng = random.Random(1)
    sizes = [(0, 0), (0, 5), (7, 0), (MAX_HEADER_BYTES, MAX_BODY_BYTES)]
    sizes += [(rng.randrange(3000), rng.randrange(MAX_BODY_BYTES)) for _ in range(20)]
    frames = [(os.urandom(header), os.urandom(body)) for header, body in sizes]

    def send_all(link: Link) -> None:
        for header, body in frames:
            link.send(header, memoryview(body))

    with ThreadPoolExecutor(2) as senders:  # both directions at once
        sent = [senders.submit(send_all, link) for link in links]
        for link in links:
            for expected in frames:
                frame = link.receive()
                assert frame is not None
                assert (frame[0], bytes(frame[1])) == expected
    for future in sent:
        future.result()


def test_send_stats_count_the_bytes_sent(links: tuple[Link, Link]) -> None:
    a, b = links
    before = a.send_stats()
    for _ in range(3):
        a.send(b"", b"x" * 100_000)
        b.receive()
    b.send(b"thanks", b"")
    a.receive()
    after = a.send_stats()
    assert 300_000 <= after.bytes - before.bytes < 310_000
    assert after.seconds >= before.seconds  # TCP measures time in steps of several milliseconds


def test_send_timeout_can_be_disabled() -> None:
    """The kernel drops a connection whose peer stops reading (tcp(7)), but a disk can stall
    longer.
    """
    first, second = tcp_pair()
    with second:
        set_tcp_options(first)
        assert first.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) > 0
        link = SocketLink(first, "b", Carrier.LANE)
        link.disable_send_timeout()
        assert first.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 0
        link.close()


def test_sent_frames_arrive_before_the_close(links: tuple[Link, Link]) -> None:
    a, b = links
    a.send(b"last words", b"x" * 1000)
    a.close()
    frame = b.receive()
    assert frame is not None
    assert frame[0] == b"last words"
    assert b.receive() is None


@pytest.mark.parametrize("partial_frame", [b"", b"\0\0", struct.pack(">II", 5, 0) + b"abc"])
def test_abrupt_disconnect_is_an_error(pair: Pair, partial_frame: bytes) -> None:
    link = SocketLink(pair[0], "b", Carrier.LANE)
    pair[1].sendall(partial_frame)
    pair[1].close()
    with pytest.raises(LinkBrokenError, match="the connection to b failed"):
        link.receive()
    link.close()


@pytest.mark.parametrize(
    "lengths", [(MAX_HEADER_BYTES + 1, 0), (0, MAX_BODY_BYTES + 1), (2**32 - 1, 1)]
)
def test_a_frame_that_is_too_large_is_refused(pair: Pair, lengths: tuple[int, int]) -> None:
    link = SocketLink(pair[0], "b", Carrier.LANE)
    pair[1].sendall(struct.pack(">II", *lengths))
    with pytest.raises(LinkBrokenError, match="b sent an invalid frame"):
        link.receive()
    for header, body in [(MAX_HEADER_BYTES + 1, 0), (0, MAX_BODY_BYTES + 1)]:
        with pytest.raises(ValueError, match="the frame is too large"):
            link.send(bytes(header), bytes(body))
    link.close()


def test_close_wakes_blocked_threads(links: tuple[Link, Link]) -> None:
    """One thread is blocked receiving, and another is blocked sending to a peer that does not
    read.
    """
    a, _ = links
    sent = threading.Semaphore(0)

    def send_without_end() -> None:
        while True:
            a.send(b"", bytes(MAX_BODY_BYTES))
            sent.release()

    with ThreadPoolExecutor(2) as threads:
        waiting: list[Future[object]] = [
            threads.submit(a.receive),
            threads.submit(send_without_end),
        ]
        while sent.acquire(timeout=0.2):
            pass  # until the socket buffer is full
        started = time.monotonic()
        a.close()
        for future in waiting:
            with pytest.raises(LinkBrokenError, match="was closed"):
                future.result()
    assert time.monotonic() - started < 60, "close waited for the peer"
    a.close()
    with pytest.raises(LinkBrokenError, match="was closed"):
        a.receive()
    with pytest.raises(LinkBrokenError, match="was closed"):
        a.send(b"")


def test_frame_split_across_partial_tls_records_arrives() -> None:
    certs, (client_socket, near), (far, accepted) = certificates(), tcp_pair(), tcp_pair()

    def forward(source: socket.socket, target: socket.socket, max_bytes: int) -> None:
        while data := source.recv(max_bytes):
            target.sendall(data)
            time.sleep(0.001)
        target.close()

    with ThreadPoolExecutor(4) as pool:
        pool.submit(forward, near, far, 5000)
        pool.submit(forward, far, near, 5000)
        client = pool.submit(
            certs.client_context().wrap_socket, client_socket, server_hostname="localhost"
        )
        server = certs.server_context().wrap_socket(accepted, server_side=True)
        links = (
            SocketLink(client.result(), "b", Carrier.LANE),
            SocketLink(server, "a", Carrier.LANE),
        )
        body = random.Random(1).randbytes(60_000)
        links[0].send(b"header", body)
        received = pool.submit(links[1].receive)
        try:
            assert received.result(10) == (b"header", body)
        finally:
            for link in links:
                link.close()


def test_short_send_queue_leaves_room_for_a_corked_packet(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(send_queue, "QUEUE_MICROSECONDS", 0)  # as on a very slow link
    sender, receiver = tcp_pair()
    with sender, receiver:
        link = SocketLink(sender, "b", Carrier.LANE)
        link.keep_send_queue_short()
        link.send(b"", bytes(20_000))
        limit = sender.getsockopt(socket.IPPROTO_TCP, syscalls.TCP_NOTSENT_LOWAT)
        assert limit > 2 * sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
