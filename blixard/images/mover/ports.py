"""Defines the interface through which the daemon sets up image transfers with other nodes."""

from __future__ import annotations

import socket
from typing import Protocol

from blixard.dataplane.channel.identity import Peer
from blixard.model.base import Value
from blixard.model.transfer import Carrier


class ChannelOffer(Value, frozen=True):
    """The address and ticket with which to open a data channel (a direct connection) to a peer."""

    peer: Peer
    host: str
    port: int
    ticket: bytes


class ImageTransport(Protocol):
    """The RPCs between daemons that set up an image transfer."""

    async def request_channel(self, peer: str, sha256: str) -> ChannelOffer | None:
        """Request a data channel from a node; return None if the node accepts none.

        :raises BlixardError: if the node is unreachable or refuses.
        """
        ...

    async def open_relay(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Return a socket that both daemons relay to a node's image transfer process.

        The caller closes the socket.

        :raises BlixardError: if the node is unreachable or refuses.
        """
        ...
