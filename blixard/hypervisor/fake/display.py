"""Simulates a guest's display with an RFB (VNC) server that shows a small black screen.

Source: RFC 6143. The server implements the handshake and answers each update request with the
entire screen in raw encoding. Keyboard and pointer events are read and discarded.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Generator

from blixard.model.errors import BlixardError, Code

VERSION = b"RFB 003.008\n"
WIDTH, HEIGHT = 64, 48
READ_BYTES = 64 * 1024
_SECURITY_NONE = b"\x01"
_OK = bytes(4)
_PIXEL_FORMAT = struct.pack(">BBBBHHHBBBxxx", 32, 24, 0, 1, 255, 255, 255, 16, 8, 0)
_SET_ENCODINGS, _UPDATE_REQUEST, _CUT_TEXT = 2, 3, 6
_LENGTHS = {0: 20, _SET_ENCODINGS: 4, _UPDATE_REQUEST: 10, 4: 8, 5: 6, _CUT_TEXT: 8}
"""The length of each type of viewer message, or of its fixed part if the length varies."""


def _serve(name: str) -> Generator[tuple[bytes, int], bytes, bytes]:
    """Run the server side of the protocol.

    Yields each reply together with the number of bytes to read next. Returns the last reply.
    """
    version = yield VERSION, len(VERSION)
    if version != VERSION:
        return b"\0" + _encode_reason(f"this display supports only {VERSION.decode().strip()}")
    chosen = yield b"\x01" + _SECURITY_NONE, 1
    if chosen != _SECURITY_NONE:
        return struct.pack(">I", 1) + _encode_reason(
            "this display does not support the security type"
        )
    yield _OK, 1
    size = struct.pack(">HH", WIDTH, HEIGHT)
    answer = size + _PIXEL_FORMAT + struct.pack(">I", len(name)) + name.encode("ascii")
    while True:
        kind = yield answer, 1
        answer = b""
        length = _LENGTHS.get(kind[0])
        if length is None:
            return b""
        rest = yield b"", length - 1
        if kind[0] == _UPDATE_REQUEST:
            rectangle = struct.pack(">HHHHi", 0, 0, WIDTH, HEIGHT, 0)
            answer = struct.pack(">BxH", 0, 1) + rectangle + bytes(4 * WIDTH * HEIGHT)
        elif kind[0] == _SET_ENCODINGS:
            yield b"", 4 * struct.unpack(">xH", rest)[0]
        elif kind[0] == _CUT_TEXT:
            yield b"", struct.unpack(">xxxI", rest)[0]


def _encode_reason(text: str) -> bytes:
    return struct.pack(">I", len(text)) + text.encode("ascii")


class RfbServer:
    """The server side of one viewer's RFB session, without I/O.

    `greeting` is the server's first message. `ended` is true once the server has disconnected.

    :param name: the desktop name that the viewer shows.
    """

    def __init__(self, name: str) -> None:
        self._protocol = _serve(name)
        self._received = b""
        self.greeting, self._bytes_needed = next(self._protocol)
        self.ended = False

    def feed(self, data: bytes) -> bytes:
        """Process bytes from the viewer and return the server's reply."""
        self._received += data
        answers = b""
        while not self.ended and len(self._received) >= self._bytes_needed:
            part, self._received = (
                self._received[: self._bytes_needed],
                self._received[self._bytes_needed :],
            )
            try:
                answer, self._bytes_needed = self._protocol.send(part)
            except StopIteration as last:
                answer, self.ended = last.value, True
            answers += answer
        return answers


class FakeDisplay:
    """A `DisplayStream` connected to an `RfbServer`."""

    def __init__(self, name: str) -> None:
        self._server = RfbServer(name)
        self._output = asyncio.StreamReader()
        self._output.feed_data(self._server.greeting)
        self.has_ended = False

    async def read(self) -> bytes:
        return await self._output.read(READ_BYTES)

    async def write(self, data: bytes) -> None:
        if self.has_ended:
            raise BlixardError(Code.FAILED_PRECONDITION, "the connection to the display is closed")
        self._output.feed_data(self._server.feed(data))
        if self._server.ended:
            self.end()

    async def close(self) -> None:
        self.end()

    def end(self) -> None:
        """End the session, because the guest has stopped or one side has disconnected."""
        if not self.has_ended:
            self.has_ended = True
            self._output.feed_eof()
