"""Reads and writes one call's frames from coroutines, with backpressure in both directions."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from blixard.model.errors import BlixardError, Code
from blixard.transport.allowance import Allowance
from blixard.transport.limits import MIB
from blixard.transport.quic.framing import CANCELLED, Frames
from blixard.transport.quic.ports import Stream

LONG = MIB // 16
"""A reply up to this size is not charged to the caller's memory budget."""
FULL = 2 * MIB
"""The memory charged for a stream whose writer is blocked."""


class Flow:
    """The Reader of one stream. Supports one reading and one writing coroutine at a time.

    Received data is buffered unparsed until it is requested, and only then is the peer granted more
    credit. A stalled reader therefore costs one window plus one frame.

    :param on_broken: called when the peer aborts the stream or the connection ends.
    :param allowance: the budget charged for the call's buffered data. None disables accounting.
    """

    __slots__ = (
        "_allowance",
        "_deaf",
        "_ended",
        "_framed",
        "_frames",
        "_on_broken",
        "_parts",
        "_reading",
        "_refused",
        "_said_end",
        "_writing",
        "stream",
        "why",
    )

    def __init__(
        self,
        frames: Frames,
        on_broken: Callable[[int], object],
        allowance: Allowance | None = None,
    ) -> None:
        self._frames = frames
        self._framed = 0
        self._allowance = allowance
        self._refused: BlixardError | None = None
        self._on_broken = on_broken
        self._parts: deque[bytes] = deque()
        self._ended = False
        self._said_end = False
        self._deaf = False
        self._reading: asyncio.Future[None] | None = None
        self._writing: asyncio.Future[None] | None = None
        self.stream: Stream
        self.why: BlixardError | None = None
        """The error that ended the stream, if any."""

    # Events from the engine.

    def received(self, data: bytes, end: bool) -> None:
        """As Reader.received."""
        if self._deaf:
            self.stream.consumed(len(data))
        elif data:
            self._parts.append(data)
            if self._allowance is not None:
                self._hold(self._allowance, len(data))
        self._ended = self._ended or end
        _wake(self._reading)

    def writable(self) -> None:
        """As Reader.writable."""
        _wake(self._writing)

    def broken(self, code: int) -> None:
        """As Reader.broken."""
        self._on_broken(code)

    # The call's interface.

    def fail(self, why: BlixardError) -> None:
        """Make the writer raise `why`, and the reader too after the buffered data."""
        self.why = self.why or why
        _wake(self._reading)
        _wake(self._writing)

    def take(self) -> tuple[int, bytes] | None:
        """Return the next frame's kind and content, or None if no frame is complete.

        :raises BlixardError: if the frame is invalid or the memory budget is exceeded.
        """
        if self._refused is not None:
            raise self._refused
        frames = self._frames
        while (frame := frames.next()) is None and self._parts:
            data = self._taken()
            self._framed += len(data)
            frames.feed(data)
        return frame

    async def next(self) -> tuple[int, bytes] | None:
        """Return the next frame, or None at the end.
        :raises BlixardError: as `take`, or `why`.
        """
        while (frame := self.take()) is None:
            if self._ended:
                if self._frames.held:
                    raise BlixardError(
                        Code.INVALID_ARGUMENT, "the stream ended in the middle of a frame"
                    )
                return None
            await self._more()
        return frame

    async def part(self) -> bytes | None:
        """Return the next raw bytes after the last frame, or None at the end. May raise `why`."""
        if data := self._frames.rest():
            return data
        while not self._parts:
            if self._refused is not None:
                raise self._refused
            if self._ended:
                return None
            await self._more()
        data = self._taken()
        self._let_go(len(data))
        return data

    def done(self) -> None:
        """Release the memory charge for the frames that were taken."""
        count = self._framed - self._frames.held
        self._framed -= count
        self._let_go(count)

    async def send(self, data: bytes, *, within: float | None = None) -> None:
        """Send data and wait for buffer space.

        :param within: seconds to wait before resetting the stream. None waits indefinitely.
        :raises BlixardError: `why`, or RESOURCE_EXHAUSTED if the memory budget is exceeded.
        :raises ConnectionError: if the peer stops reading.
        """
        if self.why is not None:
            raise self.why
        if not self.stream.write(data):
            try:
                with self._holding(FULL):
                    await self._room(within)
            except BlixardError:
                if self.why is None:  # too many of this caller's streams are blocked
                    self.stream.reset(CANCELLED)
                raise

    async def deliver(self, data: bytes = b"", *, within: float) -> None:
        """Send the last data and wait until most of it is acknowledged. Raises as `send` does.

        :raises BlixardError: RESOURCE_EXHAUSTED if the memory budget is exceeded. Nothing is sent.
        """
        if len(data) > LONG:
            with self._holding(len(data)):
                await self._last(data, within)
        else:
            await self._last(data, within)

    def end(self, data: bytes = b"") -> None:
        """Send the last data without waiting."""
        self._said_end = True
        self.stream.write(data, end=True)

    def ignore(self) -> None:
        """Stop reading, and discard further data."""
        self._deaf = True
        while self._parts:
            self._let_go(len(self._taken()))
        self._let_go(self._framed)
        self._framed = 0

    def leave(self) -> None:
        """Abandon the call. Resets the stream unless both directions have ended."""
        self.ignore()
        if not (self._ended and self._said_end):
            self.stream.reset(CANCELLED)

    async def _last(self, data: bytes, within: float) -> None:
        self._said_end = True
        if not self.stream.write(data, end=True):
            await self._room(within)

    async def _room(self, within: float | None) -> None:
        """Wait until the peer has acknowledged most of the written data."""
        self._writing = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(within):
                await self._writing
        except TimeoutError as error:
            self.stream.reset(CANCELLED)
            raise ConnectionResetError("the peer has stopped reading") from error
        if self.why is not None:
            raise self.why

    @contextmanager
    def _holding(self, count: int) -> Iterator[None]:
        """Charge outgoing bytes to the budget.
        :raises BlixardError: as `Allowance.spend`.
        """
        if self._allowance is None:
            yield
            return
        self._allowance.spend(count)
        try:
            yield
        finally:
            self._allowance.regain(count)

    def _hold(self, allowance: Allowance, count: int) -> None:
        try:
            allowance.spend(count)
        except BlixardError as error:
            self._refused = error
            allowance.regain(-count)  # charge anyway, because `ignore` releases these bytes
            self.ignore()

    def _let_go(self, count: int) -> None:
        if self._allowance is not None:
            self._allowance.regain(count)

    def _taken(self) -> bytes:
        data = self._parts.popleft()
        self.stream.consumed(len(data))
        return data

    async def _more(self) -> None:
        """Wait for more input."""
        if self.why is not None:
            raise self.why
        self._reading = asyncio.get_running_loop().create_future()
        await self._reading


def _wake(waiting: asyncio.Future[None] | None) -> None:
    if waiting is not None and not waiting.done():
        waiting.set_result(None)
