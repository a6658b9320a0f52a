"""Accepts and authenticates data channels from other nodes.

A data channel is a direct TLS connection between two nodes for bulk data. The connecting node
presents its certificate and a one-time ticket that this node has issued.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from blixard.dataplane.channel import handshake
from blixard.dataplane.channel.identity import TlsContexts, peer_uri
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.tickets import TicketIssuer, TicketRefusedError
from blixard.model.transfer import Carrier

REFUSED_UNAUTHENTICATED = "unproved"
REFUSED_OVERLOADED = "crowded"
_HANDSHAKES_MAX = 100
_PAUSE_SECONDS = 0.1


class Listener:
    """Accepts data channels on a listening socket and serves each channel in its own thread.

    :param serve: called with the link and the channel's subject, a SHA-256 that identifies the
        image or tunnel. Blocks while the channel is open.
    :param on_refused: called with the reason for a refused connection: `REFUSED_UNAUTHENTICATED`
        (the handshake failed), `REFUSED_OVERLOADED` (too many handshakes in progress), or the value
        of the `RefusalReason` for an invalid ticket.
    """

    def __init__(
        self,
        listen_socket: socket.socket,
        contexts: TlsContexts,
        tickets: TicketIssuer,
        *,
        serve: Callable[[SocketLink, str], None],
        on_refused: Callable[[str], None],
    ) -> None:
        self.contexts = contexts
        """May be replaced to present a different certificate on new data channels."""
        self._listen_socket = listen_socket
        self._tickets = tickets
        self._serve = serve
        self._on_refused = on_refused
        self._closed = threading.Event()
        self._handshake_slots = threading.BoundedSemaphore(_HANDSHAKES_MAX)

    def start(self) -> None:
        """Accept connections in a background thread until `close` is called."""
        self._listen_socket.setblocking(True)
        threading.Thread(target=self._accept, name="lanes", daemon=True).start()

    def close(self) -> None:
        """Stop accepting connections. Open data channels are not affected."""
        self._closed.set()
        with suppress(OSError):
            self._listen_socket.shutdown(socket.SHUT_RDWR)
        self._listen_socket.close()

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listen_socket.accept()
            except OSError:
                if self._closed.wait(_PAUSE_SECONDS):
                    return
                continue  # the client disconnected immediately, or too many files are open
            if self._handshake_slots.acquire(blocking=False):
                threading.Thread(
                    target=self._serve_connection, args=(connection,), name="lane", daemon=True
                ).start()
            else:
                connection.close()
                self._on_refused(REFUSED_OVERLOADED)

    def _serve_connection(self, tcp_socket: socket.socket) -> None:
        try:
            admitted = self._authenticate(tcp_socket)
        finally:
            self._handshake_slots.release()
        if admitted is not None:
            self._serve(*admitted)

    def _authenticate(self, tcp_socket: socket.socket) -> tuple[SocketLink, str] | None:
        try:
            if handshake.is_link_probe(tcp_socket):
                tcp_socket.close()
                return None
            connection, ticket, subject = handshake.accept(tcp_socket, self.contexts.server)
        except OSError:
            tcp_socket.close()
            self._on_refused(REFUSED_UNAUTHENTICATED)
            return None
        try:
            name = self._tickets.redeem(ticket, peer_uri(connection), subject)
            handshake.send_result(connection, "")
        except TicketRefusedError as error:
            with suppress(OSError):
                handshake.send_result(connection, error.reason.value)
            connection.close()
            self._on_refused(error.reason.value)
            return None
        except OSError:
            connection.close()
            return None
        return SocketLink(connection, name, Carrier.LANE), subject
