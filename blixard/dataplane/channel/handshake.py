"""Implements the data channel handshake: mutual TLS, then a ticket, then frames.

A data channel is a direct TLS connection between two nodes for bulk data. The client sends two
values: a one-time ticket that the server's node issued earlier, and the channel's subject. The
ticket and the subject are 32 bytes each. The subject says what the channel carries: it is the
SHA-256 of an image or of a tunnel identifier. The server answers with a length byte and that many
ASCII characters. The characters give the reason for a refusal. A length of 0 means that the channel
is accepted.
"""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress

from blixard.dataplane.channel.identity import Peer, peer_uri
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import TICKET_BYTES
from blixard.model.transfer import Carrier

CONNECT_SECONDS = 3.0
"""A peer is considered unreachable if connecting to it takes longer than this."""
HANDSHAKE_SECONDS = 10.0
_DEAD_PEER_SECONDS = 20
LINK_PROBE = b"blixard link probe"
"""Begins a connection that only tests whether a full-size segment arrives."""
_SUBJECT_BYTES = 32
_BBR = b"bbr"  # on a lossy path, many times faster than the default congestion control


class PeerUnreachableError(Exception):
    """The peer is unreachable over TCP, or a different server answers at the peer's address."""


def dial(
    host: str, port: int, peer: Peer, *, subject: str, ticket: bytes, context: ssl.SSLContext
) -> SocketLink:
    """Open a data channel to the peer that issued the ticket. Blocking.

    :raises PeerUnreachableError: if the peer is unreachable; the caller may fall back to sending
        the data over the daemons' RPC connection.
    :raises LinkBrokenError: if the peer refuses the ticket.
    """
    try:
        tcp_socket = socket.create_connection((host, port), timeout=CONNECT_SECONDS)
    except OSError as error:
        raise PeerUnreachableError(
            f"cannot connect to {peer.name} at {host}:{port}: {error}"
        ) from error
    try:
        tcp_socket.settimeout(HANDSHAKE_SECONDS)
        set_tcp_options(tcp_socket)
        connection = context.wrap_socket(tcp_socket, server_hostname=peer.host)
    except OSError as error:
        tcp_socket.close()
        raise PeerUnreachableError(
            f"cannot open a data channel to {peer.name} at {host}:{port}: {error}"
        ) from error
    try:
        if peer_uri(connection) != peer.uri:
            raise PeerUnreachableError(f"the server at {host}:{port} is not node {peer.name}")
        connection.sendall(ticket + bytes.fromhex(subject))
        if refusal := receive_exactly(connection, receive_exactly(connection, 1)[0]):
            raise LinkBrokenError(
                f"{peer.name} refused the data channel: {refusal.decode('ascii', 'replace')}"
            )
        return SocketLink(connection, peer.name, Carrier.LANE)
    except OSError as error:
        connection.close()
        raise PeerUnreachableError(
            f"failed to open the data channel to {peer.name}: {error}"
        ) from error
    except BaseException:
        connection.close()
        raise


def is_link_probe(tcp_socket: socket.socket) -> bool:
    """Return whether an accepted connection begins with `LINK_PROBE`. Consumes no data.

    :raises OSError: if the peer sends nothing in time.
    """
    tcp_socket.settimeout(HANDSHAKE_SECONDS)
    return tcp_socket.recv(len(LINK_PROBE), socket.MSG_PEEK) == LINK_PROBE


def accept(tcp_socket: socket.socket, context: ssl.SSLContext) -> tuple[ssl.SSLSocket, bytes, str]:
    """Run the server side of the handshake; return the connection, the ticket and the subject.

    :raises OSError: if the peer fails to authenticate or does not send a ticket in time.
    """
    tcp_socket.settimeout(HANDSHAKE_SECONDS)
    set_tcp_options(tcp_socket)
    connection = context.wrap_socket(tcp_socket, server_side=True)
    try:
        ticket = receive_exactly(connection, TICKET_BYTES)
        return connection, ticket, receive_exactly(connection, _SUBJECT_BYTES).hex()
    except BaseException:
        connection.close()
        raise


def send_result(connection: ssl.SSLSocket, refusal: str) -> None:
    """Send the reason for a refusal, or '' to accept the peer.

    :raises OSError: if the peer has disconnected.
    """
    connection.sendall(bytes([len(refusal)]) + refusal.encode("ascii"))


def receive_exactly(connection: socket.socket, length: int) -> bytes:
    """Read exactly `length` bytes.

    :raises OSError: on end of stream or timeout.
    """
    received = b""
    while len(received) < length:
        piece = connection.recv(length - len(received))
        if not piece:
            raise ConnectionError("the peer closed the connection")
        received += piece
    return received


def set_tcp_options(connection: socket.socket) -> None:
    """Set TCP options: no send delay, detection of dead peers, and BBR congestion control."""
    tcp = socket.IPPROTO_TCP
    connection.setsockopt(tcp, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(tcp, socket.TCP_KEEPIDLE, _DEAD_PEER_SECONDS // 2)
    connection.setsockopt(tcp, socket.TCP_KEEPINTVL, _DEAD_PEER_SECONDS // 4)
    connection.setsockopt(tcp, socket.TCP_KEEPCNT, 2)
    connection.setsockopt(tcp, socket.TCP_USER_TIMEOUT, _DEAD_PEER_SECONDS * 1000)
    with suppress(OSError):  # not every kernel has BBR
        connection.setsockopt(tcp, socket.TCP_CONGESTION, _BBR)
