"""One stream of a QUIC connection."""

from __future__ import annotations

from typing import Protocol

from blixard.transport.quic.ports import Reader


class Streams(Protocol):
    """The interface that a stream needs from its connection."""

    def write(self, stream: CoreStream, data: bytes, end: bool) -> bool:
        """Send data, and return whether the stream accepts more."""
        ...

    def credit(self, number: int, count: int) -> None:
        """Grant flow control credit for bytes that the application has consumed."""
        ...

    def give_up(self, stream: CoreStream, code: int) -> None:
        """Reset both directions."""
        ...


class CoreStream:
    """Implements `blixard.transport.quic.ports.Stream`."""

    reader: Reader

    def __init__(self, streams: Streams, number: int) -> None:
        self.number = number
        self._streams = streams
        self.heard_end = False
        self.said_end = False
        self.over = False
        """Whether either side has aborted the stream."""
        self.stopped = False
        """Whether the peer has aborted the stream. Set just before the reader is notified."""
        self.owed = 0
        """Bytes received but not yet consumed."""

    def write(self, data: bytes, *, end: bool = False) -> bool:
        """As ports.Stream."""
        if self.over or self.stopped:
            return True
        assert not self.said_end, "cannot write after the end of the stream"
        self.said_end = end
        return self._streams.write(self, data, end)

    def consumed(self, count: int) -> None:
        """As ports.Stream."""
        # Aborting a stream has already credited its outstanding bytes.
        count = min(count, self.owed)
        if count:
            self.owed -= count
            self._streams.credit(self.number, count)

    def reset(self, code: int) -> None:
        """As ports.Stream."""
        if not self.over:
            self._streams.give_up(self, code)
