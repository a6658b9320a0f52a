"""Lanes between nodes with real certificates: who gets in, and who is told why not."""

from __future__ import annotations

import queue
import socket
import ssl
from collections.abc import Iterator

import pytest

from blixard.dataplane.channel import handshake
from blixard.dataplane.channel.handshake import PeerUnreachableError, dial
from blixard.dataplane.channel.identity import IMAGE_ALPN, Credentials, Peer, TlsContexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import REFUSED_UNAUTHENTICATED, Listener
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import TICKET_SECONDS, RefusalReason, TicketIssuer
from blixard.model.transfer import Carrier
from blixard.security.pki import NodeCredentials
from tests.support.security.member_certificates import Authority, authority, member

IMAGE, OTHER = "a" * 64, "b" * 64


def peer(number: int) -> Peer:
    who = member(number)
    return Peer(name=who.name, uri=who.uri, host=who.host)


def contexts(number: int, ca: Authority | None = None) -> TlsContexts:
    return of_credentials((ca or authority()).issue(member(number)))


def of_credentials(held: NodeCredentials) -> TlsContexts:
    return TlsContexts(Credentials(chain=held.chain_pem, key=held.key_pem, ca=held.ca_cert_pem))


class Serving:
    """Node n1, which answers each frame with its image and the frame."""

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
        while (frame := link.receive_snapshot()) is not None:
            link.send(f"{link.peer} {sha256}".encode(), frame[1])
        link.close()

    def refuses(self, number: int, sha256: str, ticket: bytes, why: str) -> None:
        with pytest.raises(LinkBrokenError, match=f"n1 refused the data channel: {why}"):
            dial(
                *self.address,
                peer(1),
                subject=sha256,
                ticket=ticket,
                context=contexts(number).client,
            )
        assert self.refused.get(timeout=30) == why


@pytest.fixture
def n1() -> Iterator[Serving]:
    serving = Serving()
    yield serving
    serving.listener.close()


def test_a_ticket_opens_a_lane(n1: Serving) -> None:
    ticket = n1.tickets.issue(peer(2), IMAGE)
    link = dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=contexts(2).client)
    link.send(b"", b"bytes" * 100_000)
    frame = link.receive_snapshot()
    assert frame is not None
    assert (frame[0].decode(), bytes(frame[1])) == (f"n2 {IMAGE}", b"bytes" * 100_000)
    assert (link.peer, link.carrier) == ("n1", Carrier.LANE)
    link.close()


@pytest.mark.parametrize("older", ["client", "server"])
def test_a_peer_that_offers_to_leave_tls_stays_in_it(n1: Serving, older: str) -> None:
    """Version 0.10.0 switches to its own encryption if ALPN chooses its first protocol."""
    client = contexts(2).client
    context = client if older == "client" else n1.listener.contexts.server
    context.set_alpn_protocols(["blixard/image-lane/2", IMAGE_ALPN])
    with (
        socket.create_connection(n1.address) as plain,
        client.wrap_socket(plain, server_hostname=peer(1).host) as connection,
    ):
        assert connection.selected_alpn_protocol() == IMAGE_ALPN


def test_stolen_replayed_and_expired_tickets_open_nothing(n1: Serving) -> None:
    ticket = n1.tickets.issue(peer(2), IMAGE)
    n1.refuses(3, IMAGE, ticket, RefusalReason.STOLEN)
    n1.refuses(2, OTHER, ticket, RefusalReason.OTHER_IMAGE)
    dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=contexts(2).client).close()
    n1.refuses(2, IMAGE, ticket, RefusalReason.USED)
    late = n1.tickets.issue(peer(2), IMAGE)
    n1.now += TICKET_SECONDS
    n1.refuses(2, IMAGE, late, RefusalReason.EXPIRED)
    n1.refuses(2, IMAGE, bytes(32), RefusalReason.UNKNOWN)


def test_who_is_no_node_does_not_get_as_far_as_a_ticket(n1: Serving) -> None:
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
    nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    nobody.load_verify_locations(cadata=authority().issue(member(2)).ca_cert_pem.decode())
    with pytest.raises(PeerUnreachableError, match="failed to open the data channel"):
        dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=nobody)
    assert n1.refused.get(timeout=30) == REFUSED_UNAUTHENTICATED
    client = of_credentials(authority().issue_client("somebody"))
    with pytest.raises(LinkBrokenError, match=RefusalReason.STOLEN):
        dial(*n1.address, peer(1), subject=IMAGE, ticket=ticket, context=client.client)


def test_only_the_node_that_is_meant_is_given_the_ticket(n1: Serving) -> None:
    with pytest.raises(PeerUnreachableError, match="cannot open a data channel to n3"):
        dial(*n1.address, peer(3), subject=IMAGE, ticket=bytes(32), context=contexts(2).client)
    renamed = Peer(name="n9", uri="blixard://c1/n9/1", host=peer(1).host)
    with pytest.raises(PeerUnreachableError, match="is not node n9"):
        dial(*n1.address, renamed, subject=IMAGE, ticket=bytes(32), context=contexts(2).client)


def test_where_nobody_answers_is_no_way(monkeypatch: pytest.MonkeyPatch) -> None:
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
