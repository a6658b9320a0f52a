"""Each type of NAT in the test network maps and filters as its name says."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.support.network.nat import Host, Nat, NatNetwork, missing_prerequisite, nat_network

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]
Bind = Callable[..., socket.socket]


@pytest.fixture(scope="module")
def network() -> Iterator[NatNetwork]:
    with nat_network() as made:
        yield made


@pytest.fixture(scope="module")
def server(network: NatNetwork) -> Host:
    return network.add_host()


@pytest.fixture
def bind() -> Iterator[Bind]:
    with ExitStack() as stack:

        def bound(host: Host, kind: int = socket.SOCK_DGRAM) -> socket.socket:
            with host.entered():
                sock = stack.enter_context(socket.socket(type=kind))
            sock.bind((host.address, 0))
            sock.settimeout(30)
            return sock

        yield bound


@pytest.mark.parametrize(
    ("nat", "keeps_port", "admits_strangers"),
    [
        (Nat.NONE, True, True),
        (Nat.FULL_CONE, True, True),
        (Nat.PORT_RESTRICTED, True, False),
        (Nat.SYMMETRIC, False, False),
    ],
)
def test_mapping_and_filtering(
    network: NatNetwork,
    server: Host,
    bind: Bind,
    nat: Nat,
    keeps_port: bool,
    admits_strangers: bool,
) -> None:
    host = network.add_host(nat)
    client, stranger, known = bind(host), bind(server), [bind(server) for _ in range(3)]
    seen = []
    for sock in known:
        client.sendto(b"hello", sock.getsockname())
        seen.append(sock.recvfrom(100)[1])
    assert {address for address, _ in seen} == {host.public_address}
    assert (len(set(seen)) == 1) is keeps_port
    stranger.sendto(b"stranger", seen[0])
    known[0].sendto(b"known", seen[0])
    assert client.recv(100) == (b"stranger" if admits_strangers else b"known")


def test_blocked_udp_leaves_tcp_and_the_lan(network: NatNetwork, server: Host, bind: Bind) -> None:
    host = network.add_host(Nat.UDP_BLOCKED)
    client, outside, neighbor = bind(host), bind(server), bind(network.add_neighbor(host))
    for sock in (outside, neighbor):
        client.sendto(b"hello", sock.getsockname())
    listener = bind(server, socket.SOCK_STREAM)
    listener.listen()
    bind(host, socket.SOCK_STREAM).connect(listener.getsockname())
    assert neighbor.recv(100) == b"hello"
    outside.setblocking(False)
    with pytest.raises(BlockingIOError):
        outside.recv(100)


def test_a_cut_drops_packets_until_restored(network: NatNetwork, server: Host, bind: Bind) -> None:
    host = network.add_host()
    client, receiver = bind(host), bind(server)
    network.cut(host, server)
    client.sendto(b"lost", receiver.getsockname())
    network.restore(host, server)
    client.sendto(b"delivered", receiver.getsockname())
    assert receiver.recv(100) == b"delivered"
