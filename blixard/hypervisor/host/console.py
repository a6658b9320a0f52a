"""Buffers a guest's console output for a reader that may be slow."""

from __future__ import annotations

import asyncio
from collections import deque

BUFFER_BYTES = 256 * 1024
READ_BYTES = 16 * 1024


class OutputBuffer:
    """A bounded output buffer for one reader, used from one event loop.

    The buffer never blocks the guest. Output that does not fit is replaced by a line that reports
    the number of dropped bytes. The console log still has all output.

    :param limit: the buffer's capacity in bytes.
    """

    def __init__(self, limit: int = BUFFER_BYTES) -> None:
        self._limit = limit
        self._parts: deque[bytes] = deque()
        self._held = 0
        self._dropped = 0
        self._ended = False
        self._news = asyncio.Event()

    def feed(self, data: bytes) -> None:
        """Append output. Ignored after `end`."""
        if self._ended:
            return
        if self._held + len(data) > self._limit:
            self._dropped += len(data)
        else:
            self._note_gap()
            self._add(data)
        self._news.set()

    def end(self) -> None:
        """Mark the end of the output. Idempotent."""
        self._ended = True
        self._news.set()

    async def read(self) -> bytes:
        """Return the next bytes, at most 16 KiB; b'' once the output has ended and is drained."""
        while not self._parts:
            self._note_gap()
            if self._parts or self._ended:
                break
            self._news.clear()
            await self._news.wait()
        if not self._parts:
            return b""
        part = self._parts.popleft()
        if len(part) > READ_BYTES:
            self._parts.appendleft(part[READ_BYTES:])
            part = part[:READ_BYTES]
        self._held -= len(part)
        return part

    def _note_gap(self) -> None:
        if self._dropped:
            self._add(b"\r\n[%d bytes were not shown; the log has them]\r\n" % self._dropped)
            self._dropped = 0

    def _add(self, data: bytes) -> None:
        if data:
            self._parts.append(data)
            self._held += len(data)
