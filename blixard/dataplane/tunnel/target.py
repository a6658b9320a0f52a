"""Implements the target end of a tunnel, which connects data channels to local sockets."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable

from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.tickets import TICKET_SECONDS, Tickets
from blixard.dataplane.tunnel import names
from blixard.dataplane.tunnel.carrying import Count, carry
from blixard.dataplane.tunnel.tunnel import Tunnel

Reach = Callable[[str], socket.socket]
"""Connects to the local destination of a stream. Blocking; raises OSError."""


class Target:
    """Serves one tunnel's data channels. Ends the tunnel if the source does not open it in time."""

    def __init__(
        self,
        tunnel: Tunnel,
        peer: Peer,
        operation: str,
        *,
        tickets: Tickets,
        reach: Reach,
        count: Count,
    ) -> None:
        self.tunnel = tunnel
        self._peer = peer
        self._tickets = tickets
        self._reach = reach
        self._count = count
        self._about = names.of_tunnel(operation)
        self.ticket = tickets.issue(peer, self._about)
        self._streams = {names.of_stream(self.ticket, stream): stream for stream in names.STREAMS}
        self._late = threading.Timer(
            TICKET_SECONDS, tunnel.end, ["the tunnel was not opened in time"]
        )
        self._late.daemon = True
        self._late.start()

    def serves(self, link: SocketLink, about: str) -> bool:
        """Serve a data channel until it ends; return False if it belongs to another tunnel."""
        if about == self._about:
            self._late.cancel()
            self.tunnel.live(link, self._said)
        elif about in self._streams:
            self._carry(link, self._streams[about])
        else:
            return False
        return True

    def _said(self, stream: str, _: bytes) -> None:
        if stream in names.STREAMS:
            ticket = self._tickets.issue(self._peer, names.of_stream(self.ticket, stream))
            self.tunnel.say(stream, ticket)

    def _carry(self, link: SocketLink, stream: str) -> None:
        link.be_patient()
        with self.tunnel.holds(link):
            try:
                local = self._reach(stream)
            except OSError as error:
                self.tunnel.end(
                    f"cannot connect the {stream} stream to its local destination: {error}"
                )
                return
            with self.tunnel.holds(local):
                carry(local, link, self._count)
