"""Defines the interface of a bulk connection between two nodes."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from blixard.model.transfer import Carrier

MAX_HEADER_BYTES = 256 << 10
MAX_BODY_BYTES = 1 << 20


class LinkBrokenError(Exception):
    """The connection to a peer ended unexpectedly, or the peer sent an invalid frame."""


class SendStats(NamedTuple):
    """Cumulative send statistics of a link, used to estimate its bandwidth.

    :param seconds: the time during which data was in flight and the peer's receive window was open.
    :param round_trip_seconds: the minimum round-trip time, or 0 if unknown.
    """

    bytes: int
    seconds: float
    round_trip_seconds: float = 0.0


class Link(Protocol):
    """An authenticated connection to one peer that carries frames for one image or tunnel.

    All calls block. One thread may send while another receives. Any thread may call `close`, which
    interrupts a blocked `send` or `receive`. Frames arrive complete and in order, or
    `LinkBrokenError` is raised.
    """

    peer: str
    """The name of the node at the other end."""
    carrier: Carrier

    def send(self, header: bytes, body: bytes | bytearray | memoryview = b"") -> None:
        """Send one frame, limited to `MAX_HEADER_BYTES` and `MAX_BODY_BYTES`.

        The call returns only when the frame has been written, so a slow reader slows the sender.

        :raises LinkBrokenError: if the connection has ended.
        """

    def receive(self) -> tuple[bytes, memoryview] | None:
        """Return the next frame's header and body, or None if the peer has closed cleanly.

        The body is valid until the next call.

        :raises LinkBrokenError: if the connection has ended in any other way.
        """

    def send_stats(self) -> SendStats:
        """Return the send statistics since the link was opened."""

    def close(self) -> None:
        """Close the connection after the frames already sent. Idempotent."""
