"""Implements the target end of a tunnel, which connects data channels to local sockets.

A data channel is a direct TLS connection between two nodes for bulk data. A ticket is a one-time
credential for opening a data channel.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable

from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.tickets import TICKET_SECONDS, TicketIssuer
from blixard.dataplane.tunnel import subjects
from blixard.dataplane.tunnel.forwarding import ByteCounter, forward
from blixard.dataplane.tunnel.tunnel import Tunnel

StreamConnector = Callable[[str], socket.socket]
"""Connects to the local destination of a stream, such as "disks". Blocks; raises OSError."""


class TunnelTarget:
    """Serves the data channels of one tunnel.

    The source node opens the tunnel by presenting `ticket`. If the ticket expires unused, the
    tunnel ends.
    """

    def __init__(
        self,
        tunnel: Tunnel,
        peer: Peer,
        operation: str,
        *,
        tickets: TicketIssuer,
        connect_stream: StreamConnector,
        counter: ByteCounter,
    ) -> None:
        self.tunnel = tunnel
        self._peer = peer
        self._tickets = tickets
        self._connect_stream = connect_stream
        self._counter = counter
        self._subject = subjects.tunnel_subject(operation)
        self.ticket = tickets.issue(peer, self._subject)
        self._streams = {
            subjects.stream_subject(self.ticket, stream): stream for stream in subjects.STREAMS
        }
        self._open_timer = threading.Timer(
            TICKET_SECONDS, tunnel.end, ["the tunnel was not opened in time"]
        )
        self._open_timer.daemon = True
        self._open_timer.start()

    def try_serve(self, link: SocketLink, subject: str) -> bool:
        """Serve a data channel until it ends. Return False if it belongs to another tunnel.

        :param subject: the SHA-256 that identifies what the channel carries: the tunnel's heartbeat
            or one of the forwarded streams.
        """
        if subject == self._subject:
            self._open_timer.cancel()
            self.tunnel.run(link, self._on_message)
        elif subject in self._streams:
            self._forward(link, self._streams[subject])
        else:
            return False
        return True

    def _on_message(self, stream: str, _: bytes) -> None:
        if stream in subjects.STREAMS:
            ticket = self._tickets.issue(self._peer, subjects.stream_subject(self.ticket, stream))
            self.tunnel.send(stream, ticket)

    def _forward(self, link: SocketLink, stream: str) -> None:
        link.disable_send_timeout()
        with self.tunnel.track(link):
            try:
                local = self._connect_stream(stream)
            except OSError as error:
                self.tunnel.end(
                    f"cannot connect the {stream} stream to its local destination: {error}"
                )
                return
            with self.tunnel.track(local):
                forward(local, link, self._counter)
