"""Defines peer streams (`PeerStream`): long-lived, bidirectional frame streams between nodes.

Raft, image transfers and replication use this interface, which gRPC and QUIC implement.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Protocol

MESSAGES = "Messages"
PROPOSE = "Propose"
SNAPSHOT = "Snapshot"
FOLLOW = "Follow"
READ_INDEX = "ReadIndex"
IMAGE = "Image"
REPLICATION = "Standby"
PURPOSES = (MESSAGES, PROPOSE, SNAPSHOT, FOLLOW, READ_INDEX, IMAGE, REPLICATION)
"""The purposes of a peer stream.

A node has one stream per purpose to each other node, except for images and replication, which can
have any number.
"""

ACCEPTED = b""
"""The first frame that the accepting node sends on every stream.

The frame means that the opening node is admitted. If the stream replaces an earlier stream, the
earlier stream's frames have been processed. A MESSAGES stream also ends with this frame, to confirm
that all messages were delivered.
"""


class PeerStream(Protocol):
    """A peer stream. The owner must always close the stream."""

    @property
    def target(self) -> str:
        """The dialed ``HOST:PORT``, or the node's name if the path layer chooses the address.

        The address book confirms an announced address by comparing it with this value.
        """

    @property
    def is_superseded(self) -> bool:
        """Whether a newer connection or a preferred transport to the node is now available.

        If so, the owner should finish this stream and open a new stream.
        """

    async def wait_accepted(self) -> None:
        """Wait until the peer admits this node.

        :raises BlixardError: if the peer refuses this node or cannot be reached.
        """

    async def read(self) -> bytes:
        """Return the next frame.

        :raises BlixardError: if the stream has ended.
        """

    async def write(self, frame: bytes) -> None:
        """Send a frame and wait for buffer space.

        :raises BlixardError: if the stream ended.
        """

    def check(self) -> None:
        """Raise the `BlixardError` that ended the stream, if the stream has ended."""

    async def finish(self) -> None:
        """Stop sending, and wait until the peer has read everything."""

    def close(self) -> None:
        """Close the stream."""


class PeerStreams(Protocol):
    """Opens peer streams to other nodes, by node number."""

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> PeerStream:
        """Open a peer stream without sending any frame.

        :param on_end: called when either side ends the stream.
        :raises BlixardError: UNAVAILABLE if the node's address is not known.
        """

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Reset the backoff of a failed connection, so that the next use reconnects."""


StreamHandler = Callable[[int, AsyncIterator[bytes]], AsyncGenerator[bytes, None]]
"""Maps a node's number and its incoming frames to the response frames."""

WriteFrame = Callable[[bytes], Awaitable[None]]
ServeStream = Callable[[int, str, str, AsyncIterator[bytes], WriteFrame], Awaitable[None]]
"""Serves the receiving end of a peer stream until the stream ends.

The arguments are the peer's node number, the purpose, the peer's address, the incoming frames, and
a function that sends response frames. The first response must be ACCEPTED.

:raises BlixardError: the reason why the stream ends.
"""
