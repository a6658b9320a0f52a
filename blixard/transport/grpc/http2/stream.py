"""The state of one HTTP/2 stream, which carries one call."""

from __future__ import annotations

from collections.abc import Sequence

Headers = Sequence[tuple[bytes, bytes]]

WINDOW_BYTES = 65_535
"""The initial receive window of a stream."""


class Stream:
    """A stream's state. `ended`: the client has sent everything. `closed`: sending has ended."""

    __slots__ = (
        "closed",
        "ended",
        "first",
        "last",
        "number",
        "read",
        "seen",
        "sent",
        "waiting",
        "window",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.window = WINDOW_BYTES
        self.read = 0
        """Consumed bytes that have not been returned in a window update yet."""
        self.first: Headers | None = None
        """The headers to send before the queued data."""
        self.waiting = bytearray()
        self.last: Headers | None = None
        """The trailers that follow the queued data and end the stream."""
        self.sent = 0
        """Data bytes sent so far."""
        self.seen = -1
        """The value of `sent` at the last stall check."""
        self.ended = self.closed = False
