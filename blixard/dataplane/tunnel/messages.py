"""Defines the control messages between blixardd and the tunnel process.

The `tunnel` fields hold the number that blixardd assigns to each tunnel end. A *stream* is one of
the named sockets that a tunnel forwards, such as "disks" or "memory". A data channel is a direct
TLS connection between two nodes for bulk data.
"""

from __future__ import annotations

import msgspec

from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.dataplane.sidecar.messages import Answer, Idle, Message


class Begin(Message, frozen=True):
    """The first message. The listening socket for data channels is attached.

    :param silent_seconds: a peer that sends nothing for this long is considered dead.
    :param idle_seconds: the process sends `Idle` after this long without work.
    """

    credentials: Credentials
    silent_seconds: float
    idle_seconds: float = 60.0


class Present(Message, frozen=True):
    """Tells the tunnel process to use a different certificate for new data channels."""

    credentials: Credentials


class Forget(Message, frozen=True):
    """Close the tunnels of a node that was removed from the cluster."""

    peer: str


class Admit(Message, frozen=True):
    """Let a peer open one tunnel for an operation; answered by `Admitted`."""

    call: int
    tunnel: int
    peer: Peer
    operation: str


class Open(Message, frozen=True):
    """Open a tunnel; answered by `Opened`. The sockets for `subjects.STREAMS` are attached."""

    call: int
    tunnel: int
    peer: Peer
    operation: str
    host: str
    port: int
    ticket: bytes


class Close(Message, frozen=True):
    """Close the tunnel with this number, if it exists."""

    tunnel: int
    why: str


class Reached(Message, frozen=True):
    """The answer to `Reach`. Either the socket is attached, or `problem` describes the failure."""

    call: int
    problem: str = ""


class Admitted(Answer, frozen=True):
    """The answer to `Admit`."""

    ticket: bytes


class Opened(Answer, frozen=True):
    """The answer to `Open`.

    `problem` is empty on success. On failure, `no_way` is true if the peer was unreachable, and
    false if the peer refused.
    """

    problem: str = ""
    no_way: bool = False


class Reach(Message, frozen=True):
    """Asks the daemon to connect to the local destination of a stream."""

    call: int
    tunnel: int
    stream: str


class Ended(Message, frozen=True):
    """Reports that a tunnel has ended, with the reason."""

    tunnel: int
    why: str


class Carried(Message, frozen=True):
    """Reports the bytes sent to and received from other nodes since the last report."""

    sent: int
    received: int


class Refused(Message, frozen=True):
    """Reports that an incoming data channel was refused."""

    why: str


ToTunnelProcess = Begin | Present | Forget | Admit | Open | Close | Reached
ToDaemon = Admitted | Opened | Reach | Ended | Carried | Refused | Idle

tunnel_process_decoder: msgspec.msgpack.Decoder[ToTunnelProcess] = msgspec.msgpack.Decoder(
    ToTunnelProcess
)
daemon_decoder: msgspec.msgpack.Decoder[ToDaemon] = msgspec.msgpack.Decoder(ToDaemon)
