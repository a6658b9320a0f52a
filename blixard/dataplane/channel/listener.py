"""Accepts and authenticates data channels from other nodes."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from blixard.dataplane.channel import opening
from blixard.dataplane.channel.identity import Contexts, uri_of
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.tickets import TicketRefused, Tickets
from blixard.model.transfer import Carrier

UNPROVED = "unproved"
CROWDED = "crowded"
_OPENING_MOST = 100
_PAUSE_SECONDS = 0.1


class Listener:
    """Accepts data channels on a listening socket and serves each channel in its own thread.

    :param serve: called with the link and the channel's subject; blocks while the channel is open.
    :param refused: called with the reason for a refused connection: UNPROVED (the handshake
        failed), CROWDED (too many handshakes in progress), or a ticket `Refusal` value.
    """

    def __init__(
        self,
        listening: socket.socket,
        contexts: Contexts,
        tickets: Tickets,
        *,
        serve: Callable[[SocketLink, str], None],
        refused: Callable[[str], None],
    ) -> None:
        self.contexts = contexts
        """May be replaced to present a different certificate on new data channels."""
        self._listening = listening
        self._tickets = tickets
        self._serve = serve
        self._refused = refused
        self._closed = threading.Event()
        self._opening = threading.BoundedSemaphore(_OPENING_MOST)

    def start(self) -> None:
        """Accept connections in a background thread until `close` is called."""
        self._listening.setblocking(True)
        threading.Thread(target=self._accept, name="lanes", daemon=True).start()

    def close(self) -> None:
        """Stop accepting connections. Open data channels are not affected."""
        self._closed.set()
        with suppress(OSError):
            self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listening.accept()
            except OSError:
                if self._closed.wait(_PAUSE_SECONDS):
                    return
                continue  # the client disconnected immediately, or too many files are open
            if self._opening.acquire(blocking=False):
                threading.Thread(
                    target=self._open, args=(connection,), name="lane", daemon=True
                ).start()
            else:
                connection.close()
                self._refused(CROWDED)

    def _open(self, plain: socket.socket) -> None:
        try:
            admitted = self._admit(plain)
        finally:
            self._opening.release()
        if admitted is not None:
            self._serve(*admitted)

    def _admit(self, plain: socket.socket) -> tuple[SocketLink, str] | None:
        try:
            connection, ticket, about = opening.accept(plain, self.contexts.server)
        except OSError:
            plain.close()
            self._refused(UNPROVED)
            return None
        try:
            name = self._tickets.redeem(ticket, uri_of(connection), about)
            opening.answer(connection, "")
        except TicketRefused as error:
            with suppress(OSError):
                opening.answer(connection, error.why.value)
            connection.close()
            self._refused(error.why.value)
            return None
        except OSError:
            connection.close()
            return None
        return SocketLink(connection, name, Carrier.LANE), about
