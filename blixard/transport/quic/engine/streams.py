"""Manages the streams of one connection: event delivery, flow control and backpressure."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.engine.event_batch import EventBatch
from blixard.transport.quic.engine.settings import KIB
from blixard.transport.quic.engine.stream import CoreStream
from blixard.transport.quic.ports import Reader, Stream

FINAL_UNACKED_BYTES = KIB * 64
"""The backpressure threshold for a stream's last write.

Data stays in memory until it is acknowledged. If at least this many bytes are unacknowledged, the
writer is told to wait, so that it can account for that memory and time out a peer that stops
reading. The writer is notified once the unacknowledged bytes have fallen to half of this value.
"""

REFUSED = 0x1
"""The reset code for streams that were never processed, which are safe to retry elsewhere."""


class StreamTable:
    """All streams of one connection.

    :param write_buffer: how many bytes a stream holds before its writer must wait.
    :param wake: called when there is something to send.
    """

    def __init__(
        self,
        core: CoreConnection,
        *,
        is_client: bool,
        write_buffer: int,
        wake: Callable[[], None],
    ) -> None:
        self._core = core
        self._write_buffer = write_buffer
        self._wake = wake
        self._open: dict[int, CoreStream] = {}
        self._blocked: set[CoreStream] = set()
        self._next_peer_stream_id = 1 if is_client else 0
        self._draining = False
        self._drained = asyncio.Event()
        self.accept: Callable[[Stream], Reader] | None = None
        """Called for each stream that the peer opens. If None, such streams are reset."""

    def open(self, reader: Reader) -> Stream:
        """Open a stream."""
        stream = CoreStream(self, self._core.get_next_available_stream_id())
        stream.reader = reader
        self._open[stream.id] = stream
        self._core.send_stream_data(stream.id, b"")  # sends nothing; reserves the stream ID
        return stream

    @property
    def draining(self) -> bool:
        """Whether new streams are refused."""
        return self._draining

    async def drain(self) -> None:
        """Refuse new streams, and wait until all streams are finished and acknowledged."""
        self._draining = True
        self.check_drained()
        await self._drained.wait()

    # Calls from a stream.

    def write(self, stream: CoreStream, data: bytes, end: bool) -> bool:
        """Send data, and return whether the stream accepts more."""
        self._core.send_stream_data(stream.id, data, end)
        self._wake()
        if end:
            self._remove_if_done(stream)
        if self._core.unacked_bytes(stream.id) < (
            FINAL_UNACKED_BYTES if end else self._write_buffer
        ):
            return True
        self._blocked.add(stream)
        return False

    def credit(self, stream_id: int, count: int) -> None:
        """Grant flow control credit for bytes that the application has consumed."""
        if self._core.credit(stream_id, count):
            self._wake()

    def abort(self, stream: CoreStream, code: int) -> None:
        """Reset both directions."""
        stream.aborted = True
        stream.consumed(stream.unconsumed_bytes)
        self._blocked.discard(stream)
        self._open.pop(stream.id, None)
        self._core.abort_stream(stream.id, code)
        self.check_drained()
        self._wake()

    # Events.

    def dispatch(self, batch: EventBatch) -> None:
        """Deliver events to the readers, with each stream's data in one piece."""
        for stream_id, _ in batch.resets:
            if (stream := self._open.get(stream_id)) is not None:
                stream.aborted_by_peer = True
        for stream_id, pieces in batch.received.items():
            data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
            self._deliver_data(stream_id, data, stream_id in batch.finished)
        for stream_id, code in batch.resets:
            if (stream := self._open.get(stream_id) or self._accept_up_to(stream_id)) is not None:
                self.abort(stream, code)
                stream.reader.on_reset(code)

    def notify_writable(self) -> None:
        """Notify the writers whose streams have buffer space again."""
        for stream in tuple(self._blocked):
            limit = FINAL_UNACKED_BYTES if stream.fin_sent else self._write_buffer
            if self._core.unacked_bytes(stream.id) <= limit // 2:
                self._blocked.discard(stream)
                stream.reader.on_writable()

    def check_drained(self) -> None:
        """Complete a pending `drain` if the peer has acknowledged the last bytes."""
        if self._draining and not self._open and self._core.is_fully_acked:
            self._drained.set()

    def reset_all(self, code: int) -> None:
        """Reset all streams, because the connection has ended."""
        streams = {*self._open.values(), *self._blocked}
        self._open.clear()
        self._blocked.clear()
        self._draining = True
        for stream in streams:
            stream.aborted = True
            stream.reader.on_reset(code)
        self._drained.set()

    def _deliver_data(self, stream_id: int, data: bytes, end: bool) -> None:
        stream = self._open.get(stream_id) or self._accept_up_to(stream_id)
        if stream is None:
            self._core.credit(stream_id, len(data))  # the stream was already aborted
            return
        stream.unconsumed_bytes += len(data)
        stream.fin_received = end
        stream.reader.on_data(data, end)
        if end:
            self._remove_if_done(stream)

    def _accept_up_to(self, stream_id: int) -> CoreStream | None:
        """Accept all new streams of the peer up to and including `stream_id`.

        Returns the stream with that ID, or None if that stream is closed.
        """
        while (
            self._next_peer_stream_id <= stream_id
            and stream_id % 4 == self._next_peer_stream_id % 4
        ):
            stream = CoreStream(self, self._next_peer_stream_id)
            self._next_peer_stream_id += 4
            if self._draining or self.accept is None:
                self.abort(stream, REFUSED)
            else:
                self._open[stream.id] = stream
                stream.reader = self.accept(stream)
        return self._open.get(stream_id)

    def _remove_if_done(self, stream: CoreStream) -> None:
        if stream.fin_received and stream.fin_sent and stream.id in self._open:
            # A waiting writer is still notified, because its stream stays in `_blocked`.
            del self._open[stream.id]
