"""The state of one HTTP/2 stream, which carries one call."""

from __future__ import annotations

from collections.abc import Sequence

Headers = Sequence[tuple[bytes, bytes]]

WINDOW_BYTES = 65_535
"""The initial receive window of a stream."""


class Stream:
    """The state of a stream.

    `ended` is true once the client has sent its complete request. `closed` is true once the server
    can send nothing more on the stream.
    """

    __slots__ = (
        "closed",
        "ended",
        "headers",
        "id",
        "send_buffer",
        "sent_at_last_check",
        "sent_bytes",
        "trailers",
        "uncredited_bytes",
        "window",
    )

    def __init__(self, stream_id: int) -> None:
        self.id = stream_id
        self.window = WINDOW_BYTES
        self.uncredited_bytes = 0
        """Consumed bytes that have not been returned in a window update yet."""
        self.headers: Headers | None = None
        """The headers to send before the queued data."""
        self.send_buffer = bytearray()
        self.trailers: Headers | None = None
        """The trailers that follow the queued data and end the stream."""
        self.sent_bytes = 0
        """Data bytes sent so far."""
        self.sent_at_last_check = -1
        """The value of `sent_bytes` at the last stall check."""
        self.ended = self.closed = False
