"""Routes the datagrams of one UDP port to connections by connection ID."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from blixard.transport.quic.engine.link import Link
from blixard.transport.quic.engine.udp import Address, UdpSocket

ID_BYTES = 8
"""The length of this node's connection IDs. A short header does not include the length."""

LONG_HEADER = 0x80


class Receiver(NamedTuple):
    """The callbacks of a socket; see `blixard.transport.quic.engine.udp.UdpSocket`."""

    on_datagrams: Callable[[Sequence[bytes], Address], None]
    on_burst_end: Callable[[], None]
    on_port_unreachable: Callable[[Address], None]


class DatagramSocket(Protocol):
    """A UDP socket, or a virtual socket that can use relays (see `blixard.transport.paths`)."""

    @property
    def address(self) -> Address:
        """The bound address."""
        ...

    @property
    def family(self) -> int:
        """AF_INET or AF_INET6."""
        ...

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        """Send datagrams in order. Datagrams may be lost."""
        ...

    def close(self) -> None:
        """Stop calling the receiver."""
        ...


OpenSocket = Callable[[Receiver], DatagramSocket]


def udp_opener(sock: socket.socket) -> OpenSocket:
    """Return the function that opens a bound UDP socket for a `Port`."""
    return lambda receiver: UdpSocket(sock, **receiver._asdict())


class Port:
    """Delivers datagrams to their connections.

    :param on_unrouted: called for a datagram that belongs to no known connection. Returns the
        connection that the datagram starts, if any.
    """

    def __init__(
        self,
        open_socket: OpenSocket,
        on_unrouted: Callable[[bytes, Address], Link | None] = lambda _, __: None,
    ) -> None:
        self._routes: dict[bytes, Link] = {}
        self._outgoing: set[Link] = set()
        self._burst_links: dict[Link, None] = {}
        self._on_unrouted = on_unrouted
        self._loop = asyncio.get_running_loop()
        self._socket = open_socket(
            Receiver(self._on_datagrams, self._on_burst_end, self._on_port_unreachable)
        )
        self.send = self._socket.send
        self.family = self._socket.family
        self.address = self._socket.address

    @property
    def links(self) -> Sequence[Link]:
        """All connections, including those that are closing."""
        return tuple(dict.fromkeys(self._routes.values()))

    def route(self, connection_id: bytes, link: Link | None) -> None:
        """Route datagrams with this connection ID to `link`. None removes the route."""
        if link is None:
            self._routes.pop(connection_id, None)
        else:
            self._routes[connection_id] = link
            if link.is_client:
                self._outgoing.add(link)

    def close(self) -> None:
        """Close the socket. The connections must be closed first."""
        self._socket.close()

    def _on_datagrams(self, burst: Sequence[bytes], address: Address) -> None:
        now = self._loop.time()
        for datagram in burst:
            link = self._routes.get(destination_id(datagram))
            if link is None:
                if self._handle_stateless_reset(datagram):
                    continue
                link = self._on_unrouted(datagram, address)
            if link is not None:
                link.receive(datagram, address, now)
                self._burst_links[link] = None

    def _handle_stateless_reset(self, datagram: bytes) -> bool:
        """Return whether the datagram is a stateless reset, and close its connection if so."""
        if not datagram or datagram[0] & LONG_HEADER:
            return False
        return any(link.handle_stateless_reset(datagram) for link in self._outgoing_links())

    def _on_port_unreachable(self, address: Address) -> None:
        for link in self._outgoing_links():
            if link.has_peer_address(address):
                link.keepalive.on_port_unreachable()

    def _outgoing_links(self) -> tuple[Link, ...]:
        """Return the open outgoing connections."""
        self._outgoing = {link for link in self._outgoing if link.termination is None}
        return tuple(self._outgoing)

    def _on_burst_end(self) -> None:
        touched, self._burst_links = self._burst_links, {}
        for link in touched:
            link.on_burst_end()


def destination_id(datagram: bytes) -> bytes:
    """Return a datagram's destination connection ID (RFC 8999), or b'' if it has none."""
    if datagram and datagram[0] & LONG_HEADER:
        return datagram[6 : 6 + datagram[5]] if len(datagram) > 6 else b""
    return datagram[1 : 1 + ID_BYTES]
