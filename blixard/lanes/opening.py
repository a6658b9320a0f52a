"""How a lane begins: TLS with certificates on both sides, then the ticket, then frames.

The one who dials sends the ticket, and what the lane is about, 32 bytes each: the SHA-256 of an
image, or of words. The answer is a byte and as many characters: why it is refused, or nothing.
"""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress

from blixard.lanes.identity import Peer, uri_of
from blixard.lanes.link import SocketLink
from blixard.lanes.ports import LinkBroken
from blixard.lanes.tickets import TICKET_BYTES
from blixard.model.transfer import Carrier

CONNECT_SECONDS = 3.0
"""A way that is this slow is none."""
OPENING_SECONDS = 10.0
_DEAD_SECONDS = 20
_ABOUT_BYTES = 32
_BBR = b"bbr"  # on a path that loses packets, many times as fast as the usual one


class NoWay(Exception):
    """TCP does not get through to the peer, or what answers there is no lane."""


def dial(
    host: str, port: int, peer: Peer, *, about: str, ticket: bytes, context: ssl.SSLContext
) -> SocketLink:
    """Open a lane to a peer, which gave the ticket. Blocks.

    :raises NoWay: when another carrier is to be tried.
    :raises LinkBroken: when the peer refuses the ticket.
    """
    try:
        plain = socket.create_connection((host, port), timeout=CONNECT_SECONDS)
    except OSError as error:
        raise NoWay(f"no connection to {peer.name} at {host}:{port}: {error}") from error
    try:
        plain.settimeout(OPENING_SECONDS)
        prepare(plain)
        connection = context.wrap_socket(plain, server_hostname=peer.host)
    except OSError as error:
        plain.close()
        raise NoWay(f"no lane to {peer.name} at {host}:{port}: {error}") from error
    try:
        if uri_of(connection) != peer.uri:
            raise NoWay(f"who answers at {host}:{port} is not {peer.name}")
        connection.sendall(ticket + bytes.fromhex(about))
        if refusal := receive_exactly(connection, receive_exactly(connection, 1)[0]):
            raise LinkBroken(f"{peer.name} refuses the lane: {refusal.decode('ascii', 'replace')}")
        return SocketLink(connection, peer.name, Carrier.LANE)
    except OSError as error:
        connection.close()
        raise NoWay(f"the lane to {peer.name} did not open: {error}") from error
    except BaseException:
        connection.close()
        raise


def accept(plain: socket.socket, context: ssl.SSLContext) -> tuple[ssl.SSLSocket, bytes, str]:
    """The other side, until the ticket is there: connection, ticket, what it is about.

    :raises OSError: when the peer proves no identity, or sends no ticket in time.
    """
    plain.settimeout(OPENING_SECONDS)
    prepare(plain)
    connection = context.wrap_socket(plain, server_side=True)
    try:
        ticket = receive_exactly(connection, TICKET_BYTES)
        return connection, ticket, receive_exactly(connection, _ABOUT_BYTES).hex()
    except BaseException:
        connection.close()
        raise


def answer(connection: ssl.SSLSocket, refusal: str) -> None:
    """Let the peer in, or say why not. :raises OSError: when it is gone."""
    connection.sendall(bytes([len(refusal)]) + refusal.encode("ascii"))


def receive_exactly(connection: socket.socket, count: int) -> bytes:
    """So many bytes. :raises OSError: when fewer come, or too slowly."""
    received = b""
    while len(received) < count:
        piece = connection.recv(count - len(received))
        if not piece:
            raise ConnectionError("the other side ended the connection")
        received += piece
    return received


def prepare(connection: socket.socket) -> None:
    """Have the kernel notice a peer that is gone, and send at once."""
    tcp = socket.IPPROTO_TCP
    connection.setsockopt(tcp, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(tcp, socket.TCP_KEEPIDLE, _DEAD_SECONDS // 2)
    connection.setsockopt(tcp, socket.TCP_KEEPINTVL, _DEAD_SECONDS // 4)
    connection.setsockopt(tcp, socket.TCP_KEEPCNT, 2)
    connection.setsockopt(tcp, socket.TCP_USER_TIMEOUT, _DEAD_SECONDS * 1000)
    with suppress(OSError):  # not every kernel has it
        connection.setsockopt(tcp, socket.TCP_CONGESTION, _BBR)
