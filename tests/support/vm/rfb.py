"""A minimal VNC viewer (RFC 6143)."""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable

VERSION = b"RFB 003.008\n"


class Viewer:
    """A viewer that requests the entire screen in raw encoding, at 32 bits per pixel.

    :param read: returns the next bytes, or b'' at the end.
    :param write: sends bytes.
    """

    def __init__(
        self, read: Callable[[], Awaitable[bytes]], write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        self._read = read
        self._write = write
        self._buffer = b""

    async def handshake(self) -> tuple[int, int, str]:
        """Perform the handshake. Return the screen's width, height and name."""
        assert await self._read_exactly(12) == VERSION
        await self._write(VERSION)
        (count,) = await self._read_exactly(1)
        assert 1 in await self._read_exactly(count), "security type None is offered"
        await self._write(b"\x01")
        assert await self._read_exactly(4) == bytes(4), "SecurityResult"
        await self._write(b"\x01")  # shared session
        width, height = struct.unpack(">HH", await self._read_exactly(4))
        await self._read_exactly(16)
        (length,) = struct.unpack(">I", await self._read_exactly(4))
        return width, height, (await self._read_exactly(length)).decode()

    async def read_screen(self) -> int:
        """Request the entire screen and return the number of pixel bytes received."""
        pixel_format = struct.pack(">BBBBHHHBBBxxx", 32, 24, 0, 1, 255, 255, 255, 16, 8, 0)
        await self._write(b"\0\0\0\0" + pixel_format)
        await self._write(struct.pack(">BxHi", 2, 1, 0))
        await self._write(struct.pack(">BBHHHH", 3, 0, 0, 0, 0xFFFF, 0xFFFF))
        kind, rectangles = struct.unpack(">BxH", await self._read_exactly(4))
        assert kind == 0, "FramebufferUpdate"
        pixels = 0
        for _ in range(rectangles):
            _, _, width, height, encoding = struct.unpack(">HHHHi", await self._read_exactly(12))
            assert encoding == 0, "raw"
            pixels += len(await self._read_exactly(4 * width * height))
        return pixels

    async def _read_exactly(self, count: int) -> bytes:
        while len(self._buffer) < count:
            data = await self._read()
            assert data, f"the display hung up after {self._buffer!r}"
            self._buffer += data
        taken, self._buffer = self._buffer[:count], self._buffer[count:]
        return taken
