"""The server side of a call over a WebSocket (RFC 6455) of JSON text messages.

The call's request is in the query string of the handshake. Each message is one stream item. An
empty message from the client ends its input, because WebSockets have no half-close. The server ends
the call with a close frame. If the call failed, the server first sends an error object.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress

from aiohttp import WebSocketError, WSCloseCode, WSMsgType, web

from blixard.aiokit.tasks import cancel_all
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Method
from blixard.transport.http.codec import decode_request, encode_error
from blixard.transport.http.replies import SERVER_HEADER, UpgradeRequiredError, write_timeout
from blixard.transport.http.tickets import SUBPROTOCOL
from blixard.transport.limits import Limits

_PROBES = 3
# aiohttp closes the WebSocket if a message exceeds this multiple of the request size limit. The
# margin lets `inputs` read an oversized message and reject it with an error that names the limit.
_MAX_MESSAGE_FACTOR = 4


class WebSocketCall:
    """The server's side of one call. The request handler closes `reply` at the end.

    `client_closed` is true if the client closed the WebSocket after its last item, which cancels
    the call.
    """

    def __init__(self, request: web.BaseRequest, limits: Limits) -> None:
        self._request = request
        self._limits = limits
        self._input_ended = asyncio.Event()
        self.client_closed = False
        self.reply = web.WebSocketResponse(
            protocols=(SUBPROTOCOL,),
            timeout=limits.linger_seconds,
            autoclose=False,
            compress=False,
            max_msg_size=_MAX_MESSAGE_FACTOR * limits.max_request_bytes,
        )
        self.reply.headers.update(SERVER_HEADER)

    def check_upgrade(self) -> None:
        """Raise INVALID_ARGUMENT (a `BlixardError`) unless the client requests a WebSocket."""
        if not self.reply.can_prepare(self._request).ok:
            raise UpgradeRequiredError(self._request.path)

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Upgrade to a WebSocket, and probe the connection periodically until the context exits.

        A vanished client is detected by TCP keepalive or by a ping that cannot be sent. The server
        does not wait for pongs, because a pong can be late even if the client is alive. The pong is
        queued behind the client's earlier items, and the handler may be slow to read those items.
        """
        async with write_timeout(self._request, self._limits):
            await self.reply.prepare(self._request)
        _enable_tcp_keepalive(self._request, int(self._limits.keepalive_seconds))
        background = []
        try:
            async with asyncio.timeout(None) as call:
                loop = asyncio.get_running_loop()
                background = [
                    loop.create_task(self._ping_loop()),
                    loop.create_task(self._read_until_closed(call)),
                ]
                yield
        except TimeoutError:
            if not self.client_closed:
                raise
        finally:
            await cancel_all(*background)

    def expect_no_input(self) -> None:
        """Discard the client's messages, for a call that has only one request."""
        self._input_ended.set()

    async def inputs(self, method: Method) -> AsyncGenerator[Value, None]:
        """Yield the client's items until the client ends its input.

        :raises BlixardError: INVALID_ARGUMENT for an invalid item; RESOURCE_EXHAUSTED for an item
            that is too long; UNAVAILABLE if the connection was lost.
        """
        while True:
            message = await self.reply.receive()
            if message.type is WSMsgType.ERROR:
                raise self._translate_error(message.data)
            if message.type in {WSMsgType.CLOSE, WSMsgType.CLOSING, WSMsgType.CLOSED}:
                raise BlixardError(Code.UNAVAILABLE, "the caller has disconnected")
            if message.type is not WSMsgType.TEXT:
                raise BlixardError(
                    Code.INVALID_ARGUMENT, "items must be text messages that contain JSON"
                )
            if not message.data:
                self._input_ended.set()
                return
            if len(message.data) > self._limits.max_request_bytes:
                raise self._too_long_error()
            yield decode_request(method.request, message.data.encode())

    async def send(self, item: bytes) -> None:
        """Send one item.

        :raises ConnectionError: if the client is gone or has stopped reading.
        """
        async with write_timeout(self._request, self._limits):
            await self.reply.send_str(item.decode())

    async def fail(self, error: BlixardError) -> None:
        """Send an error, unless the error already closed the WebSocket. Raises as `send` does."""
        if not self.reply.closed:
            await self.send(encode_error(error))

    def _translate_error(self, error: Exception) -> BlixardError:
        if isinstance(error, WebSocketError) and error.code == WSCloseCode.MESSAGE_TOO_BIG:
            return self._too_long_error()
        return BlixardError(Code.INVALID_ARGUMENT, "this is not a valid WebSocket message")

    def _too_long_error(self) -> BlixardError:
        limit = self._limits.max_request_bytes
        return BlixardError(Code.RESOURCE_EXHAUSTED, f"the item is too long: at most {limit} bytes")

    async def _read_until_closed(self, call: asyncio.Timeout) -> None:
        """Keep reading after the last item. Pings and close frames are handled only by reads."""
        await self._input_ended.wait()
        while (await self.reply.receive()).type in {WSMsgType.TEXT, WSMsgType.BINARY}:
            continue
        self.client_closed = True
        call.reschedule(0)

    async def _ping_loop(self) -> None:
        with suppress(ConnectionError):  # a lost connection cancels the handler anyway
            while True:
                await asyncio.sleep(
                    min(self._limits.keepalive_seconds, self._limits.stream_keepalive_seconds)
                )
                await self.reply.ping()


def _enable_tcp_keepalive(request: web.BaseRequest, seconds: int) -> None:
    """Enable TCP keepalive to detect a client whose host has vanished; see tcp(7)."""
    connection = request.get_extra_info("socket")
    if connection is None or connection.family == socket.AF_UNIX:
        return
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_KEEPIDLE, max(1, seconds)),
        (socket.TCP_KEEPINTVL, max(1, seconds // _PROBES)),
        (socket.TCP_KEEPCNT, _PROBES),
    ):
        connection.setsockopt(socket.IPPROTO_TCP, option, value)
