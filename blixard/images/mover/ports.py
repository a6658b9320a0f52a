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


class ReverseChannel(Value, frozen=True):
    """States that this node cannot connect to `peer`, but that `peer` may connect to this node."""

    peer: Peer


class ImageTransport(Protocol):
    """The RPCs between daemons that set up an image transfer."""

    async def request_channel(self, peer: str, sha256: str) -> ChannelOffer | ReverseChannel | None:
        """Request a data channel from a node; return None if no data channel is possible.

        :raises BlixardError: if the node is unreachable or refuses.
        """
        ...

    async def request_reverse_channel(
        self, peer: str, sha256: str, *, port: int, ticket: bytes, subject: str
    ) -> None:
        """Make a node open a data channel to this node's `port`, and serve the image on it.

        :raises BlixardError: if the node did not open the channel.
        """
        ...

    async def open_forwarded(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Return a socket that leads to a node's image transfer process through the two daemons.

        The caller closes the socket.

        :raises BlixardError: if the node is unreachable or refuses.
        """
        ...
