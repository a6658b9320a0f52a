"""Reads and writes relay frames on a WebSocket, for both the client and the server."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from aiohttp import ClientWebSocketResponse, WebSocketError, WSMsgType, web

from blixard import syscalls
from blixard.transport.relay.frames import FRAME_BYTES_MAX, FrameError
from blixard.transport.relay.send_queue import SendQueue

WebSocket = ClientWebSocketResponse | web.WebSocketResponse

MESSAGE_SIZE_LIMIT = FRAME_BYTES_MAX + 1
"""aiohttp's ``max_msg_size``, which is the smallest size that aiohttp refuses."""

_UNSENT_BYTES = 128 * 1024


def limit_buffering(transport: asyncio.Transport) -> None:
    """Limit the socket's buffers, so that waiting frames stay in the `SendQueue`.

    The queue orders frames fairly and can drop them. By default, asyncio and the kernel buffer
    several megabytes, which would delay every ping and heartbeat by seconds on a slow link.
    """
    if transport.is_closing():
        return
    transport.set_write_buffer_limits(_UNSENT_BYTES)
    if (sock := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):  # the connection may be closed already
            sock.setsockopt(socket.IPPROTO_TCP, syscalls.TCP_NOTSENT_LOWAT, _UNSENT_BYTES)


def abort(transport: asyncio.Transport) -> None:
    """Drop a connection without waiting for the other side.

    The connection may already be closed.
    """
    # In early releases of Python 3.11, a TLS transport fails here once it has been closed twice.
    with suppress(AttributeError):
        transport.abort()


async def read_frame(websocket: WebSocket) -> bytes:
    """Return the next frame, which is not empty.

    :raises ConnectionError: if the connection has ended.
    :raises FrameError: for a message that is not a frame or is too long.
    """
    message = await websocket.receive()
    if message.type is WSMsgType.BINARY and message.data:
        frame: bytes = message.data
        return frame
    if message.type in (WSMsgType.BINARY, WSMsgType.TEXT):
        raise FrameError("a WebSocket message is empty or is not binary")
    if isinstance(message.data, WebSocketError):
        raise FrameError(str(message.data))
    raise ConnectionResetError("the connection was closed")


class Outbox:
    """A `SendQueue` with the coroutine that writes it to a WebSocket.

    :param on_drop: called with the number of datagram frames that will not be sent.
    """

    def __init__(self, capacity_bytes: int, on_drop: Callable[[int], None]) -> None:
        self._queue = SendQueue(capacity_bytes)
        self._on_drop = on_drop
        self._not_empty = asyncio.Event()

    @property
    def size(self) -> int:
        """The queued bytes."""
        return self._queue.size

    def put(self, peer_id: str, frame: bytes) -> None:
        """Queue a datagram frame. `peer_id` is its source (relay side) or destination (client)."""
        if dropped := self._queue.put(peer_id, frame):
            self._on_drop(dropped)
        self._not_empty.set()

    def put_control(self, frame: bytes) -> None:
        """Queue a frame ahead of all datagram frames."""
        self._queue.put_control(frame)
        self._not_empty.set()

    def clear(self) -> None:
        """Drop all frames."""
        self._on_drop(self._queue.clear())

    async def write_to(self, websocket: WebSocket) -> NoReturn:
        """Send frames until cancelled.

        :raises ConnectionError: if the connection has ended.
        """
        while True:
            while (frame := self._queue.pop()) is not None:
                await websocket.send_frame(frame, WSMsgType.BINARY)
            self._not_empty.clear()
            await self._not_empty.wait()
