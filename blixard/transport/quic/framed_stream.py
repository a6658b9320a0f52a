"""Reads and writes one call's frames from coroutines, with backpressure in both directions.

Buffered data is charged to the caller's memory budget, which limits the memory that all calls of
one caller can occupy.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from blixard.model.errors import BlixardError, Code
from blixard.transport.limits import MIB
from blixard.transport.memory_budget import MemoryBudget
from blixard.transport.quic.framing import CANCELLED, FrameParser
from blixard.transport.quic.ports import Stream

UNCHARGED_REPLY_BYTES = MIB // 16
"""A reply up to this size is not charged to the caller's memory budget."""
BLOCKED_WRITER_BYTES = 2 * MIB
"""The memory charged for a stream whose writer is blocked."""


class FramedStream:
    """Reads and writes one stream. Supports one reading and one writing coroutine at a time.

    This class implements `blixard.transport.quic.ports.Reader`. Received data stays unparsed in a
    buffer until the application reads it. The peer gets more flow control credit only after that
    read. If the application stops reading, at most one flow control window plus one frame is
    buffered.

    :param on_reset: called when the peer aborts the stream or the connection ends.
    :param budget: the budget charged for the call's buffered data. None disables accounting.
    """

    __slots__ = (
        "_budget",
        "_budget_error",
        "_discarding",
        "_fin_received",
        "_fin_sent",
        "_frame_bytes",
        "_parser",
        "_parts",
        "_read_waiter",
        "_reset_callback",
        "_write_waiter",
        "error",
        "stream",
    )

    def __init__(
        self,
        parser: FrameParser,
        on_reset: Callable[[int], object],
        budget: MemoryBudget | None = None,
    ) -> None:
        self._parser = parser
        self._frame_bytes = 0
        self._budget = budget
        self._budget_error: BlixardError | None = None
        self._reset_callback = on_reset
        self._parts: deque[bytes] = deque()
        self._fin_received = False
        self._fin_sent = False
        self._discarding = False
        self._read_waiter: asyncio.Future[None] | None = None
        self._write_waiter: asyncio.Future[None] | None = None
        self.stream: Stream
        self.error: BlixardError | None = None
        """The error that ended the stream, if any."""

    # Events from the engine.

    def on_data(self, data: bytes, end: bool) -> None:
        """Buffer received data and wake the reader."""
        if self._discarding:
            self.stream.consumed(len(data))
        elif data:
            self._parts.append(data)
            if self._budget is not None:
                self._charge_input(self._budget, len(data))
        self._fin_received = self._fin_received or end
        _wake(self._read_waiter)

    def on_writable(self) -> None:
        """Wake the writer, because the stream accepts data again."""
        _wake(self._write_waiter)

    def on_reset(self, code: int) -> None:
        """Report that the peer has reset the stream or that the connection has ended."""
        self._reset_callback(code)

    # The call's interface.

    def fail(self, error: BlixardError) -> None:
        """Fail the stream with `error`.

        Writes raise the error at once. Reads first return the buffered data and then raise it.
        """
        self.error = self.error or error
        _wake(self._read_waiter)
        _wake(self._write_waiter)

    def poll_frame(self) -> tuple[int, bytes] | None:
        """Return the next frame's kind and content, or None if no frame is complete.

        :raises BlixardError: if the frame is invalid or the memory budget is exceeded.
        """
        if self._budget_error is not None:
            raise self._budget_error
        parser = self._parser
        while (frame := parser.next_frame()) is None and self._parts:
            data = self._pop_part()
            self._frame_bytes += len(data)
            parser.feed(data)
        return frame

    async def read_frame(self) -> tuple[int, bytes] | None:
        """Return the next frame, or None at the end.

        :raises BlixardError: if the frame is invalid, the memory budget is exceeded, or the stream
            has failed.
        """
        while (frame := self.poll_frame()) is None:
            if self._fin_received:
                if self._parser.buffered_bytes:
                    raise BlixardError(
                        Code.INVALID_ARGUMENT, "the stream ended in the middle of a frame"
                    )
                return None
            await self._wait_for_input()
        return frame

    async def read_raw(self) -> bytes | None:
        """Return the next raw bytes after the last frame, or None at the end. May raise `error`."""
        if data := self._parser.take_unframed():
            return data
        while not self._parts:
            if self._budget_error is not None:
                raise self._budget_error
            if self._fin_received:
                return None
            await self._wait_for_input()
        data = self._pop_part()
        self._release(len(data))
        return data

    def release_frames(self) -> None:
        """Release the memory charge for the frames that have been read."""
        count = self._frame_bytes - self._parser.buffered_bytes
        self._frame_bytes -= count
        self._release(count)

    async def send(self, data: bytes, *, timeout_seconds: float | None = None) -> None:
        """Send data and wait for buffer space.

        :param timeout_seconds: seconds to wait before resetting the stream. None waits
            indefinitely.
        :raises BlixardError: `self.error`, or RESOURCE_EXHAUSTED if the memory budget is exceeded.
        :raises ConnectionError: if the peer stops reading.
        """
        if self.error is not None:
            raise self.error
        if not self.stream.write(data):
            try:
                with self._charge_output(BLOCKED_WRITER_BYTES):
                    await self._wait_writable(timeout_seconds)
            except BlixardError:
                if self.error is None:  # too many of this caller's streams are blocked
                    self.stream.reset(CANCELLED)
                raise

    async def send_last(self, data: bytes = b"", *, timeout_seconds: float) -> None:
        """Send the last data and wait until most of it is acknowledged. Raises as `send` does.

        :raises BlixardError: RESOURCE_EXHAUSTED if the memory budget is exceeded. Nothing is sent.
        """
        if len(data) > UNCHARGED_REPLY_BYTES:
            with self._charge_output(len(data)):
                await self._write_last(data, timeout_seconds)
        else:
            await self._write_last(data, timeout_seconds)

    def end(self, data: bytes = b"") -> None:
        """Send the last data without waiting."""
        self._fin_sent = True
        self.stream.write(data, end=True)

    def discard_input(self) -> None:
        """Stop reading, and discard further data."""
        self._discarding = True
        while self._parts:
            self._release(len(self._pop_part()))
        self._release(self._frame_bytes)
        self._frame_bytes = 0

    def abandon(self) -> None:
        """Abandon the call. Resets the stream unless both directions have ended."""
        self.discard_input()
        if not (self._fin_received and self._fin_sent):
            self.stream.reset(CANCELLED)

    async def _write_last(self, data: bytes, timeout_seconds: float) -> None:
        self._fin_sent = True
        if not self.stream.write(data, end=True):
            await self._wait_writable(timeout_seconds)

    async def _wait_writable(self, timeout_seconds: float | None) -> None:
        """Wait until the peer has acknowledged most of the written data."""
        self._write_waiter = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(timeout_seconds):
                await self._write_waiter
        except TimeoutError as error:
            self.stream.reset(CANCELLED)
            raise ConnectionResetError("the peer has stopped reading") from error
        if self.error is not None:
            raise self.error

    @contextmanager
    def _charge_output(self, count: int) -> Iterator[None]:
        """Charge outgoing bytes to the budget.

        :raises BlixardError: as `MemoryBudget.charge`.
        """
        if self._budget is None:
            yield
            return
        self._budget.charge(count)
        try:
            yield
        finally:
            self._budget.release(count)

    def _charge_input(self, budget: MemoryBudget, count: int) -> None:
        try:
            budget.charge(count)
        except BlixardError as error:
            self._budget_error = error
            # `discard_input` will release these bytes, although charging them has failed. To keep
            # the balance correct, force the charge with a negative release.
            budget.release(-count)
            self.discard_input()

    def _release(self, count: int) -> None:
        if self._budget is not None:
            self._budget.release(count)

    def _pop_part(self) -> bytes:
        data = self._parts.popleft()
        self.stream.consumed(len(data))
        return data

    async def _wait_for_input(self) -> None:
        """Wait for more input."""
        if self.error is not None:
            raise self.error
        self._read_waiter = asyncio.get_running_loop().create_future()
        await self._read_waiter


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
