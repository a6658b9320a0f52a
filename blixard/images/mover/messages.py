"""Defines the control messages between the daemon and the mover.

The mover is the helper process of blixardd that transfers images between nodes. A data channel is a
direct TLS connection between the movers of two nodes.
"""

from __future__ import annotations

import msgspec

from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.dataplane.sidecar.messages import Answer, Idle, Message
from blixard.images.mover.ports import ChannelOffer
from blixard.images.ports import FetchOrder, StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.boot_traces import ChunkRuns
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
    """Issue a one-time ticket with which a peer can open a data channel; answered by `Issued`."""

    call: int
    peer: Peer
    sha256: str


class Serve(Message, frozen=True):
    """Serve an image to a peer over the attached socket."""

    peer: str
    sha256: str
    carrier: Carrier


class DialAndServe(Message, frozen=True):
    """Open a reverse data channel to a peer, and serve an image on it; answered by `Dialled`.

    In a reverse data channel, the serving node connects, because the fetching node cannot reach the
    serving node over TCP.
    """

    call: int
    offer: ChannelOffer
    subject: str
    sha256: str


class Forget(Message, frozen=True):
    """Close the connections to a node that was removed from the cluster."""

    peer: str


class OpenStream(Message, frozen=True):
    """Serve an image over NBD on the attached listening socket. `stream` names the export."""

    stream: int
    order: StreamOrder


class CheckStream(Message, frozen=True):
    """Wait until an export can serve its guest; answered by `StreamChecked`.

    The export needs the image's header, and all data that the guest has failed to read.
    """

    call: int
    stream: int
    seconds: float


class GetTrace(Message, frozen=True):
    """Return the chunks that an export's guest has read; answered by `Trace`."""

    call: int
    stream: int


class CloseStream(Message, frozen=True):
    """Stop serving an export."""

    stream: int


class Lane(Message, frozen=True):
    """An answer to `Dial`: the peer accepts a direct data channel."""

    call: int
    offer: ChannelOffer


class Reversed(Message, frozen=True):
    """An answer to `Dial`: the peer has opened a data channel to this node.

    The channel is identified by `reverse_subject(call)`.
    """

    call: int


class Carried(Message, frozen=True):
    """An answer to `Dial`: the daemons relay the attached socket's data to and from the peer."""

    call: int
    carrier: Carrier


class NoAnswer(Message, frozen=True):
    """An answer to `Dial`: the peer is unreachable or refuses."""

    call: int
    why: str


class Dial(Message, frozen=True):
    """Asks the daemon for a connection to a peer, to fetch an image.

    If a direct data channel has failed, `no_way` holds the reason. The daemon then forwards the
    data instead of offering another data channel.
    """

    call: int
    peer: str
    sha256: str
    no_way: str = ""


class Issued(Answer, frozen=True):
    """The answer to `Issue`."""

    ticket: bytes


class Dialled(Answer, frozen=True):
    """The answer to `DialAndServe`. `problem` is '' if the data channel is open."""

    problem: str = ""


class StreamChecked(Answer, frozen=True):
    """The answer to `CheckStream`. `code` is None on success."""

    code: Code | None = None
    message: str = ""


class Trace(Answer, frozen=True):
    """The answer to `GetTrace`."""

    runs: ChunkRuns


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


REVERSE_SUBJECT_PREFIX = "0" * 48
"""The prefix of a reverse data channel's subject (the string that says what a channel is for).

The subject of a normal data channel is an image's SHA-256, which in practice never has this prefix.
"""


def reverse_subject(call: int) -> str:
    """Return the subject of the reverse data channel that answers the `Dial` with this number."""
    return f"{REVERSE_SUBJECT_PREFIX}{call:016x}"


StreamCommand = OpenStream | CheckStream | GetTrace | CloseStream
ToMover = (
    Begin | Present | Fetch | Cancel | Issue | Serve | DialAndServe | Forget
    | Lane | Reversed | Carried | NoAnswer | StreamCommand
)  # fmt: skip
ToDaemon = Dial | Issued | Dialled | StreamChecked | Trace | Moved | Fetched | Refused | Idle

mover_decoder: msgspec.msgpack.Decoder[ToMover] = msgspec.msgpack.Decoder(ToMover)
daemon_decoder: msgspec.msgpack.Decoder[ToDaemon] = msgspec.msgpack.Decoder(ToDaemon)
