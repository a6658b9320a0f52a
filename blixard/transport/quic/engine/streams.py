"""Manages the streams of one connection: event delivery, flow control and backpressure."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.transport.quic.engine.core import Core
from blixard.transport.quic.engine.news import News
from blixard.transport.quic.engine.settings import KIB
from blixard.transport.quic.engine.stream import CoreStream
from blixard.transport.quic.ports import Reader, Stream

LAST_BYTES = KIB * 64
"""After a stream's last write, the writer is notified when half of this is left unacknowledged."""

AT_ONCE = 32
"""Short streams are sent in batches of this size without waiting for the end of the event loop
iteration, so that the peer can start working on them.
"""

REFUSED = 0x1
"""The reset code for streams that were never processed, which are safe to retry elsewhere."""


class Streams:
    """All streams of one connection.

    :param write_buffer: how many bytes a stream holds before its writer must wait.
    :param wake: called when there is something to send.
    :param send: sends the finished short streams immediately.
    """

    def __init__(
        self,
        core: Core,
        *,
        client: bool,
        write_buffer: int,
        wake: Callable[[], None],
        send: Callable[[], object],
    ) -> None:
        self._core = core
        self._send = send
        self._write_buffer = write_buffer
        self._wake = wake
        self._open: dict[int, CoreStream] = {}
        self._full: set[CoreStream] = set()
        self._next_theirs = 1 if client else 0
        self._draining = False
        self._quiet = asyncio.Event()
        self.accept: Callable[[Stream], Reader] | None = None
        """Called for each stream that the peer opens. If None, such streams are reset."""

    def open(self, reader: Reader) -> Stream:
        """Open a stream."""
        stream = CoreStream(self, self._core.get_next_available_stream_id())
        stream.reader = reader
        self._open[stream.number] = stream
        self._core.send_stream_data(stream.number, b"")  # sends nothing; reserves the stream ID
        return stream

    @property
    def draining(self) -> bool:
        """Whether new streams are refused."""
        return self._draining

    async def drain(self) -> None:
        """Refuse new streams, and wait until all streams are finished and acknowledged."""
        self._draining = True
        self.look_whether_quiet()
        await self._quiet.wait()

    # Calls from a stream.

    def write(self, stream: CoreStream, data: bytes, end: bool) -> bool:
        """Send data, and return whether the stream accepts more."""
        self._core.send_stream_data(stream.number, data, end)
        self._wake()
        if end:
            self._leave_if_done(stream)
            if self._core.said >= AT_ONCE:
                self._send()
        if self._core.unconfirmed(stream.number) < (LAST_BYTES if end else self._write_buffer):
            return True
        self._full.add(stream)
        return False

    def credit(self, number: int, count: int) -> None:
        """Grant flow control credit for bytes that the application has consumed."""
        if self._core.credit(number, count):
            self._wake()

    def give_up(self, stream: CoreStream, code: int) -> None:
        """Reset both directions."""
        stream.over = True
        stream.consumed(stream.owed)
        self._full.discard(stream)
        self._open.pop(stream.number, None)
        self._core.abandon(stream.number, code)
        self.look_whether_quiet()
        self._wake()

    # Events.

    def tell(self, news: News) -> None:
        """Deliver events to the readers, with each stream's data in one piece."""
        for number, _ in news.broken:
            if (stream := self._open.get(number)) is not None:
                stream.stopped = True
        for number, pieces in news.arrived.items():
            data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
            self._received(number, data, number in news.ended)
        for number, code in news.broken:
            if (stream := self._open.get(number) or self._opened(number)) is not None:
                self.give_up(stream, code)
                stream.reader.broken(code)

    def tell_writable(self) -> None:
        """Notify the writers whose streams have buffer space again."""
        for stream in tuple(self._full):
            room = LAST_BYTES if stream.said_end else self._write_buffer
            if self._core.unconfirmed(stream.number) <= room // 2:
                self._full.discard(stream)
                stream.reader.writable()

    def look_whether_quiet(self) -> None:
        """Complete a pending `drain` if the peer has acknowledged the last bytes."""
        if self._draining and not self._open and self._core.quiet:
            self._quiet.set()

    def end(self, code: int) -> None:
        """Break all streams, because the connection has ended."""
        streams = {*self._open.values(), *self._full}
        self._open.clear()
        self._full.clear()
        self._draining = True
        for stream in streams:
            stream.over = True
            stream.reader.broken(code)
        self._quiet.set()

    def _received(self, number: int, data: bytes, end: bool) -> None:
        stream = self._open.get(number) or self._opened(number)
        if stream is None:
            self._core.credit(number, len(data))  # the stream was already aborted
            return
        stream.owed += len(data)
        stream.heard_end = end
        stream.reader.received(data, end)
        if end:
            self._leave_if_done(stream)

    def _opened(self, number: int) -> CoreStream | None:
        """Open the peer's streams up to `number` and return that stream, or None if closed."""
        while self._next_theirs <= number and number % 4 == self._next_theirs % 4:
            stream = CoreStream(self, self._next_theirs)
            self._next_theirs += 4
            if self._draining or self.accept is None:
                self.give_up(stream, REFUSED)
            else:
                self._open[stream.number] = stream
                stream.reader = self.accept(stream)
        return self._open.get(number)

    def _leave_if_done(self, stream: CoreStream) -> None:
        if stream.heard_end and stream.said_end and stream.number in self._open:
            del self._open[stream.number]  # `tell_writable` may still notify the writer
