"""One stream of a QUIC connection."""

from __future__ import annotations

from typing import Protocol

from blixard.transport.quic.ports import Reader


class StreamOwner(Protocol):
    """The interface that a stream needs from its connection."""

    def write(self, stream: CoreStream, data: bytes, end: bool) -> bool:
        """Send data, and return whether the stream accepts more."""
        ...

    def credit(self, stream_id: int, count: int) -> None:
        """Grant flow control credit for bytes that the application has consumed."""
        ...

    def abort(self, stream: CoreStream, code: int) -> None:
        """Reset both directions."""
        ...


class CoreStream:
    """Implements `blixard.transport.quic.ports.Stream`."""

    reader: Reader

    def __init__(self, owner: StreamOwner, stream_id: int) -> None:
        self.id = stream_id
        self._owner = owner
        self.fin_received = False
        self.fin_sent = False
        self.aborted = False
        """Whether either side has aborted the stream."""
        self.aborted_by_peer = False
        """Whether the peer has aborted the stream. Set just before the reader is notified."""
        self.unconsumed_bytes = 0
        """Bytes received but not yet consumed."""

    def write(self, data: bytes, *, end: bool = False) -> bool:
        """Send bytes. Return False if the writer should wait for `Reader.on_writable`."""
        if self.aborted or self.aborted_by_peer:
            return True
        assert not self.fin_sent, "cannot write after the end of the stream"
        self.fin_sent = end
        return self._owner.write(self, data, end)

    def consumed(self, count: int) -> None:
        """Grant the peer flow control credit for `count` bytes that the application consumed."""
        # Aborting a stream has already credited its outstanding bytes.
        count = min(count, self.unconsumed_bytes)
        if count:
            self.unconsumed_bytes -= count
            self._owner.credit(self.id, count)

    def reset(self, code: int) -> None:
        """Abort both directions of the stream."""
        if not self.aborted:
            self._owner.abort(self, code)
