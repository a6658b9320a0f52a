"""Routes the datagrams of one UDP port to connections by connection ID."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence

from blixard.transport.quic.engine.link import Link
from blixard.transport.quic.engine.udp import Address, UdpSocket

ID_BYTES = 8
"""The length of this node's connection IDs. A short header does not include the length."""

LONG_HEADER = 0x80


class Port:
    """Delivers datagrams to their connections.

    :param stranger: called for a datagram of no known connection. Returns the connection that the
        datagram starts, if any.
    """

    def __init__(
        self,
        bound: socket.socket,
        stranger: Callable[[bytes, Address], Link | None] = lambda _, __: None,
    ) -> None:
        self._routes: dict[bytes, Link] = {}
        self._ours: set[Link] = set()
        self._touched: dict[Link, None] = {}
        self._stranger = stranger
        self._loop = asyncio.get_running_loop()
        self._socket = UdpSocket(
            bound, received=self._received, settled=self._settled, refused=self._refused
        )
        self.send = self._socket.send
        self.family = self._socket.family
        self.address = self._socket.address

    @property
    def links(self) -> Sequence[Link]:
        """All connections, including those that are closing."""
        return tuple(dict.fromkeys(self._routes.values()))

    def route(self, connection_id: bytes, link: Link | None) -> None:
        """As link.Way."""
        if link is None:
            self._routes.pop(connection_id, None)
        else:
            self._routes[connection_id] = link
            if link.client:
                self._ours.add(link)

    def close(self) -> None:
        """Close the socket. The connections must be closed first."""
        self._socket.close()

    def _received(self, burst: Sequence[bytes], address: Address) -> None:
        now = self._loop.time()
        for datagram in burst:
            link = self._routes.get(destination(datagram))
            if link is None:
                if self._is_reset(datagram):
                    continue
                link = self._stranger(datagram, address)
            if link is not None:
                link.receive(datagram, address, now)
                self._touched[link] = None

    def _is_reset(self, datagram: bytes) -> bool:
        """Return whether the datagram is a stateless reset, and close its connection if so."""
        if not datagram or datagram[0] & LONG_HEADER:
            return False
        return any(link.reset_by(datagram) for link in self._connected())

    def _refused(self, address: Address) -> None:
        for link in self._connected():
            if link.goes_to(address):
                link.vigil.doubt()

    def _connected(self) -> tuple[Link, ...]:
        """Return the open outgoing connections."""
        self._ours = {link for link in self._ours if link.end is None}
        return tuple(self._ours)

    def _settled(self) -> None:
        touched, self._touched = self._touched, {}
        for link in touched:
            link.heard()


def destination(datagram: bytes) -> bytes:
    """Return a datagram's destination connection ID (RFC 8999), or b'' if it has none."""
    if datagram and datagram[0] & LONG_HEADER:
        return datagram[6 : 6 + datagram[5]] if len(datagram) > 6 else b""
    return datagram[1 : 1 + ID_BYTES]
