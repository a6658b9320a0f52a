"""A bidirectional call on the HTTP wire: a WebSocket (RFC 6455) of JSON text messages.

The request is in the address, as an upload's is. Each message is one item; an empty one from the
client says that it has no more to send, which WebSockets have no word for. The daemon ends with
an error object, if there is one, and a close frame.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress

from aiohttp import WebSocketError, WSCloseCode, WSMsgType, web

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Method
from blixard.transport.http.codec import decode_request, encode_error
from blixard.transport.http.replies import SERVER, UpgradeRequiredError, patience
from blixard.transport.http.tickets import SUBPROTOCOL
from blixard.transport.limits import Limits

_PROBES = 3
# A message up to that many times too long is read, so that its sender can take in the refusal.
_REFUSED_AT_ONCE = 4


class Conversation:
    """The daemon's side of one call; whoever answers the request closes `reply` at the end.

    `hung_up`: the client has closed after its last item, and the call was cut for that.
    """

    def __init__(self, request: web.BaseRequest, limits: Limits) -> None:
        self._request = request
        self._limits = limits
        self._all_sent = asyncio.Event()
        self.hung_up = False
        self.reply = web.WebSocketResponse(
            protocols=(SUBPROTOCOL,),
            timeout=limits.linger_seconds,
            autoclose=False,
            compress=False,
            max_msg_size=_REFUSED_AT_ONCE * limits.max_request_bytes,
        )
        self.reply.headers.update(SERVER)

    def check(self) -> None:
        """:raises BlixardError: INVALID_ARGUMENT where the client asks for no WebSocket."""
        if not self.reply.can_prepare(self._request).ok:
            raise UpgradeRequiredError(self._request.path)

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Change protocols, and try the connection now and then until the context is left.

        A client that vanished is found by TCP's own probes or by a ping that cannot be sent. No
        answer to a ping is waited for: it stands behind items that the handler may be slow to
        read.
        """
        async with patience(self._request, self._limits):
            await self.reply.prepare(self._request)
        _probe(self._request, int(self._limits.keepalive_seconds))
        beside = []
        try:
            async with asyncio.timeout(None) as call:
                loop = asyncio.get_running_loop()
                beside = [loop.create_task(self._ping()), loop.create_task(self._read_on(call))]
                yield
        except TimeoutError:
            if not self.hung_up:
                raise
        finally:
            for task in beside:
                task.cancel()
            await asyncio.gather(*beside, return_exceptions=True)

    async def inputs(self, method: Method) -> AsyncGenerator[Value, None]:
        """What the client sends, until it says that there is no more.

        :raises BlixardError: INVALID_ARGUMENT for what is no item, UNAVAILABLE where the
            connection was lost.
        """
        while True:
            message = await self.reply.receive()
            if message.type is WSMsgType.ERROR:
                raise self._refused(message.data)
            if message.type in {WSMsgType.CLOSE, WSMsgType.CLOSING, WSMsgType.CLOSED}:
                raise BlixardError(Code.UNAVAILABLE, "the caller has left")
            if message.type is not WSMsgType.TEXT:
                raise BlixardError(Code.INVALID_ARGUMENT, "items are text messages of JSON")
            if not message.data:
                self._all_sent.set()
                return
            if len(message.data) > self._limits.max_request_bytes:
                raise self._too_long()
            yield decode_request(method.request, message.data.encode())

    async def send(self, item: bytes) -> None:
        """Send one item. :raises ConnectionError: the client is gone or stopped reading."""
        async with patience(self._request, self._limits):
            await self.reply.send_str(item.decode())

    async def fail(self, error: BlixardError) -> None:
        """Send an error, unless the WebSocket was closed for it. As `send` otherwise."""
        if not self.reply.closed:
            await self.send(encode_error(error))

    def _refused(self, error: Exception) -> BlixardError:
        if isinstance(error, WebSocketError) and error.code == WSCloseCode.MESSAGE_TOO_BIG:
            return self._too_long()
        return BlixardError(Code.INVALID_ARGUMENT, "this is not a valid WebSocket message")

    def _too_long(self) -> BlixardError:
        limit = self._limits.max_request_bytes
        return BlixardError(Code.RESOURCE_EXHAUSTED, f"the item is too long: at most {limit} bytes")

    async def _read_on(self, call: asyncio.Timeout) -> None:
        """After the last item: pings are answered only while somebody reads, and a close too."""
        await self._all_sent.wait()
        while (await self.reply.receive()).type in {WSMsgType.TEXT, WSMsgType.BINARY}:
            continue
        self.hung_up = True
        call.reschedule(0)

    async def _ping(self) -> None:
        with suppress(ConnectionError):  # the handler is cancelled then
            while True:
                await asyncio.sleep(min(self._limits.keepalive_seconds, self._limits.quiet_seconds))
                await self.reply.ping()


def _probe(request: web.BaseRequest, seconds: int) -> None:
    """Have the kernel find out where a silent client's machine is gone; tcp(7)."""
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
