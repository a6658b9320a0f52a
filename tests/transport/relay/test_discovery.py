"""Address discovery on loopback. test_iroh.py checks the server with iroh's client, behind NAT."""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncIterator, Callable, Sequence

import pytest

from blixard.model.errors import BlixardError
from blixard.transport.quic.engine import admission
from blixard.transport.quic.engine.udp import Address, UdpSocket
from blixard.transport.relay.discovery.client import AddressDiscovery
from tests.support.relay.loopback import WAIT_SECONDS, LoopbackRelay
from tests.support.security.certificates import certificates


class Peer:
    """A UDP socket with a discovery client."""

    def __init__(self, relay: LoopbackRelay) -> None:
        sock = socket.socket(type=socket.SOCK_DGRAM)
        sock.bind(("127.0.0.2", 0))
        self.socket = UdpSocket(sock, on_datagrams=self._receive, on_burst_end=lambda: None)
        self.discovery = AddressDiscovery(relay.url, self.socket.send, ca_pem=relay.ca_pem)
        self.server = ("127.0.0.1", relay.discovery_port)
        self.is_lost: Callable[[bytes], bool] = lambda _: False

    async def discover(self, timeout_seconds: float = WAIT_SECONDS) -> tuple[str, int]:
        return await self.discovery.discover(self.server, timeout_seconds)

    def _receive(self, datagrams: Sequence[bytes], address: Address) -> None:
        for datagram in datagrams:
            if not self.is_lost(datagram):
                self.discovery.receive(datagram, address)


@pytest.fixture
async def peer(relay: LoopbackRelay) -> AsyncIterator[Peer]:
    made = Peer(relay)
    yield made
    made.socket.close()


async def test_a_peer_learns_its_address_repeatedly(relay: LoopbackRelay, peer: Peer) -> None:
    assert await peer.discover() == await peer.discover() == peer.socket.address
    assert relay.metric("address_discoveries_total") == 2
    assert not peer.discovery.receive(b"from a node", ("127.0.0.1", 1))


async def test_a_lost_report_is_sent_again(peer: Peer) -> None:
    lost: list[bytes] = []

    def lose_the_first_short_packet(datagram: bytes) -> bool:
        if lost or datagram[0] & 0x80:
            return False
        lost.append(datagram)
        return True

    peer.is_lost = lose_the_first_short_packet
    assert await peer.discover() == peer.socket.address
    assert lost


async def test_discovery_works_after_garbage_and_with_address_validation(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission, "WITHOUT_RETRY_MAX", 0)
    garbage = [b"", b"\xc0", os.urandom(1200), b"\xc0\0\0\0\1\x08" + os.urandom(1200)]
    peer.socket.send([(datagram, peer.server) for datagram in garbage])
    assert await peer.discover() == peer.socket.address


async def test_an_untrusted_server_is_refused(relay: LoopbackRelay, peer: Peer) -> None:
    other_ca = certificates("Other CA").ca
    peer.discovery = AddressDiscovery(relay.url, peer.socket.send, ca_pem=other_ca)
    with pytest.raises(BlixardError, match="issuer certificate"):
        await peer.discover()


async def test_a_silent_server_is_reported(peer: Peer) -> None:
    peer.is_lost = lambda _: True
    with pytest.raises(BlixardError, match="no answer"):
        await peer.discover(0.05)
