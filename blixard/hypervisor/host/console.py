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
        self._buffered_bytes = 0
        self._dropped_bytes = 0
        self._ended = False
        self._readable = asyncio.Event()

    def feed(self, data: bytes) -> None:
        """Append output. Ignored after `end`."""
        if self._ended:
            return
        if self._buffered_bytes + len(data) > self._limit:
            self._dropped_bytes += len(data)
        else:
            self._report_dropped()
            self._add(data)
        self._readable.set()

    def end(self) -> None:
        """Mark the end of the output. Idempotent."""
        self._ended = True
        self._readable.set()

    async def read(self) -> bytes:
        """Return the next bytes, at most 16 KiB; b'' once the output has ended and is drained."""
        while not self._parts:
            self._report_dropped()
            if self._parts or self._ended:
                break
            self._readable.clear()
            await self._readable.wait()
        if not self._parts:
            return b""
        part = self._parts.popleft()
        if len(part) > READ_BYTES:
            self._parts.appendleft(part[READ_BYTES:])
            part = part[:READ_BYTES]
        self._buffered_bytes -= len(part)
        return part

    def _report_dropped(self) -> None:
        if self._dropped_bytes:
            self._add(b"\r\n[%d bytes were not shown; the log has them]\r\n" % self._dropped_bytes)
            self._dropped_bytes = 0

    def _add(self, data: bytes) -> None:
        if data:
            self._parts.append(data)
            self._buffered_bytes += len(data)
