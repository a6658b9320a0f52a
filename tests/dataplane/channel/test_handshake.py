"""The data channel handshake between nodes with real certificates, and its refusals."""

from __future__ import annotations

import queue
import socket
import ssl
from collections.abc import Iterator

import pytest

from blixard.dataplane.channel import handshake
from blixard.dataplane.channel.handshake import PeerUnreachableError, dial
from blixard.dataplane.channel.identity import Credentials, Peer, TlsContexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import REFUSED_UNAUTHENTICATED, Listener
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import TICKET_SECONDS, RefusalReason, TicketIssuer
from blixard.model.transfer import Carrier
from blixard.security.pki import NodeCredentials
from tests.support.security.member_certificates import Authority, authority, member

IMAGE, OTHER = "a" * 64, "b" * 64


def peer(number: int) -> Peer:
    identity = member(number)
    return Peer(name=identity.name, uri=identity.uri, host=identity.host)


def contexts(number: int, ca: Authority | None = None) -> TlsContexts:
    return contexts_for((ca or authority()).issue(member(number)))


def contexts_for(credentials: NodeCredentials) -> TlsContexts:
    return TlsContexts(
        Credentials(
            chain=credentials.chain_pem, key=credentials.key_pem, ca=credentials.ca_cert_pem
        )
    )


class EchoNode:
    """Node n1, which replies to each frame with the peer, the image and the frame's body."""

    def __init__(self) -> None:
        self.now = 0.0
        self.tickets = TicketIssuer(lambda: self.now)
        self.refused: queue.Queue[str] = queue.Queue()
        listening = socket.create_server(("127.0.0.1", 0))
        self.address = listening.getsockname()
        self.listener = Listener(
            listening, contexts(1), self.tickets, serve=self._serve, on_refused=self.refused.put
        )
        self.listener.start()

    def _serve(self, link: SocketLink, sha256: str) -> None:
        while (frame := link.receive()) is not None:
            link.send(f"{link.peer} {sha256}".encode(), frame[1])
        link.close()

    def assert_refuses(self, number: int, sha256: str, ticket: bytes, reason: str) -> None:
        with pytest.raises(LinkBrokenError, match=f"n1 refused the data channel: {reason}"):
            dial(
                *self.address,
                peer(1),
                subject=sha256,
                ticket=ticket,
                context=contexts(number).client,
            )
        assert self.refused.get(timeout=30) == reason


@pytest.fixture
def n1() -> Iterator[EchoNode]:
    node = EchoNode()
    yield node
    node.listener.close()


def test_ticket_opens_a_data_channel(n1: EchoNode) -> None:
    ticket = n1.tickets.issue(peer(2), IMAGE)
    link = dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=contexts(2).client)
    link.send(b"", b"bytes" * 100_000)
    frame = link.receive()
    assert frame is not None
    assert (frame[0].decode(), bytes(frame[1])) == (f"n2 {IMAGE}", b"bytes" * 100_000)
    assert (link.peer, link.carrier) == ("n1", Carrier.LANE)
    link.close()


def test_stolen_replayed_and_expired_tickets_are_refused(n1: EchoNode) -> None:
    ticket = n1.tickets.issue(peer(2), IMAGE)
    n1.assert_refuses(3, IMAGE, ticket, RefusalReason.STOLEN)
    n1.assert_refuses(2, OTHER, ticket, RefusalReason.OTHER_IMAGE)
    dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=contexts(2).client).close()
    n1.assert_refuses(2, IMAGE, ticket, RefusalReason.USED)
    late = n1.tickets.issue(peer(2), IMAGE)
    n1.now += TICKET_SECONDS
    n1.assert_refuses(2, IMAGE, late, RefusalReason.EXPIRED)
    n1.assert_refuses(2, IMAGE, bytes(32), RefusalReason.UNKNOWN)


def test_peer_without_a_node_certificate_is_refused(n1: EchoNode) -> None:
    ticket = n1.tickets.issue(peer(2), IMAGE)
    with pytest.raises(PeerUnreachableError, match="cannot open a data channel to n1"):
        dial(
            *n1.address,
            peer(1),
            subject=IMAGE,
            ticket=ticket,
            context=contexts(2, Authority()).client,
        )
    assert n1.refused.get(timeout=30) == REFUSED_UNAUTHENTICATED
    anonymous = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anonymous.load_verify_locations(cadata=authority().issue(member(2)).ca_cert_pem.decode())
    with pytest.raises(PeerUnreachableError, match="failed to open the data channel"):
        dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=anonymous)
    assert n1.refused.get(timeout=30) == REFUSED_UNAUTHENTICATED
    client = contexts_for(authority().issue_client("somebody"))
    with pytest.raises(LinkBrokenError, match=RefusalReason.STOLEN):
        dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=client.client)


def test_ticket_is_sent_only_to_the_intended_node(n1: EchoNode) -> None:
    with pytest.raises(PeerUnreachableError, match="cannot open a data channel to n3"):
        dial(*n1.address, peer(3), subject=IMAGE, ticket=bytes(32), context=contexts(2).client)
    renamed = Peer(name="n9", uri="blixard://c1/n9/1", host=peer(1).host)
    with pytest.raises(PeerUnreachableError, match="is not node n9"):
        dial(*n1.address, renamed, subject=IMAGE, ticket=bytes(32), context=contexts(2).client)


def test_silent_or_closed_port_is_unreachable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshake, "HANDSHAKE_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(PeerUnreachableError, match="cannot open a data channel to n1"):
            dial(
                *silent.getsockname(),
                peer(1),
                subject=IMAGE,
                ticket=bytes(32),
                context=contexts(2).client,
            )
        address = silent.getsockname()
    with pytest.raises(PeerUnreachableError, match="cannot connect to n1"):
        dial(*address, peer(1), subject=IMAGE, ticket=bytes(32), context=contexts(2).client)


def test_link_probe_is_closed_without_a_refusal(n1: EchoNode) -> None:
    with socket.create_connection(n1.address) as probe:
        probe.sendall(handshake.LINK_PROBE.ljust(1460))
        with pytest.raises(ConnectionResetError):
            probe.recv(1)
    n1.assert_refuses(3, IMAGE, n1.tickets.issue(peer(2), IMAGE), RefusalReason.STOLEN)
