"""Defines the control messages between the daemon and the mover.

The mover is the helper process of blixardd that transfers images between nodes. A data channel is a
direct TLS connection between the movers of two nodes.
"""

from __future__ import annotations

import msgspec

from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.dataplane.sidecar.messages import Answer, Idle, Message
from blixard.images.mover.ports import ChannelOffer
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier, Transfer


class Begin(Message, frozen=True):
    """The first message. The listening socket for data channels, if any, is attached.

    :param idle_seconds: the mover sends `Idle` after this long without work.
    """

    node: str
    root: str
    credentials: Credentials
    idle_seconds: float = 60.0


class Present(Message, frozen=True):
    """Use these TLS credentials for all new data channels."""

    credentials: Credentials


class Fetch(Message, frozen=True):
    """Fetch an image; answered by `Moved` updates and a final `Fetched`."""

    order: FetchOrder


class Cancel(Message, frozen=True):
    """Cancel the transfer of an image."""

    sha256: str


class Issue(Message, frozen=True):
    """Issue the ticket that lets a peer open a data channel for an image; answered by `Issued`."""

    call: int
    peer: Peer
    sha256: str


class Serve(Message, frozen=True):
    """Serve an image to a peer over the attached socket."""

    peer: str
    sha256: str
    carrier: Carrier


class Forget(Message, frozen=True):
    """Close the connections to a node that was removed from the cluster."""

    peer: str


class Lane(Message, frozen=True):
    """An answer to `Dial`: the peer accepts a direct data channel."""

    call: int
    offer: ChannelOffer


class Carried(Message, frozen=True):
    """An answer to `Dial`: the daemons relay the attached socket to the peer."""

    call: int
    carrier: Carrier


class NoAnswer(Message, frozen=True):
    """An answer to `Dial`: the peer is unreachable or refuses."""

    call: int
    why: str


class Dial(Message, frozen=True):
    """Asks the daemon for a connection to a peer, to fetch an image.

    A non-empty `no_way` is the reason why a direct data channel failed, and requests a relay.
    """

    call: int
    peer: str
    sha256: str
    no_way: str = ""


class Issued(Answer, frozen=True):
    """The answer to `Issue`."""

    ticket: bytes


class Moved(Message, frozen=True):
    """Reports the progress of a transfer."""

    transfer: Transfer


class Fetched(Message, frozen=True):
    """Reports the end of a transfer. `code` is None on success."""

    sha256: str
    code: Code | None = None
    message: str = ""
    field: str = ""

    def check(self) -> None:
        """Raise the transfer's BlixardError if the transfer failed."""
        if self.code is not None:
            raise BlixardError(self.code, self.message, field=self.field)


class Refused(Message, frozen=True):
    """Reports that an incoming data channel was refused."""

    why: str


ToMover = (
    Begin | Present | Fetch | Cancel | Issue | Serve | Forget | Lane | Carried | NoAnswer
)  # fmt: skip
ToDaemon = Dial | Issued | Moved | Fetched | Refused | Idle

mover_decoder: msgspec.msgpack.Decoder[ToMover] = msgspec.msgpack.Decoder(ToMover)
daemon_decoder: msgspec.msgpack.Decoder[ToDaemon] = msgspec.msgpack.Decoder(ToDaemon)
