"""Replies of the HTTP wire: JSON, errors, and sending them to clients that may be slow."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, nullcontext

from aiohttp import web

from blixard.model.errors import BlixardError, Code
from blixard.transport.http.body import is_unread
from blixard.transport.http.codec import BYTES, JSON, NDJSON, encode_error
from blixard.transport.http.compression import FROM_BYTES, compress
from blixard.transport.limits import Limits
from blixard.transport.status import http_status

SERVER = {"Server": "blixard"}
_FITS_BYTES = 16 * 1024  # a quarter of what asyncio buffers before it has a writer wait


class WrongVerbError(BlixardError):
    """A path asked for with another verb than the one it has; RFC 9110 wants 405 and Allow."""

    def __init__(self, path: str, allow: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"{path} is called with {allow}")
        self.allow = allow


class UpgradeRequiredError(BlixardError):
    """A bidirectional call that asked for no WebSocket; RFC 9110 has 426 for it."""

    def __init__(self, path: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"{path} is called through a WebSocket (RFC 6455)")


def plain(body: bytes, content_type: str = JSON, status: int = 200) -> web.Response:
    """A whole reply."""
    headers = {**SERVER, "Content-Type": content_type}
    return web.Response(body=body, status=status, headers=headers)


def failure(error: BlixardError) -> web.Response:
    """The reply of a call that failed before anything was sent."""
    reply = plain(encode_error(error), status=http_status(error))
    if isinstance(error, WrongVerbError):
        reply.set_status(405)
        reply.headers["Allow"] = error.allow
    if isinstance(error, UpgradeRequiredError):
        reply.set_status(426)
        reply.headers.update({"Upgrade": "websocket", "Connection": "Upgrade"})
    if error.code is Code.UNAUTHENTICATED:
        reply.headers["WWW-Authenticate"] = "Bearer"
    if error.retry_after is not None:
        # RFC 9110 section 10.2.3 knows whole seconds only; the body has the exact number.
        reply.headers["Retry-After"] = str(max(0, -int(-error.retry_after // 1)))
    return reply


async def send(request: web.BaseRequest, reply: web.Response, limits: Limits) -> web.Response:
    """Send a whole reply. :raises ConnectionError: where the client does not take it."""
    if is_unread(request):
        # What the client still sends cannot be told from a next request.
        reply.force_close()
    if isinstance(body := reply.body, bytes) and len(body) >= FROM_BYTES:
        await compress(request, reply, body)
    async with nullcontext() if _fits(request, body) else patience(request, limits):
        await reply.prepare(request)
        await reply.write_eof()
    return reply


def _fits(request: web.BaseRequest, body: object) -> bool:
    """Whether it is sent without waiting for the client, as most are: that needs no timer."""
    idle = request.transport is not None and not request.transport.get_write_buffer_size()
    return idle and isinstance(body, bytes) and len(body) <= _FITS_BYTES


class LineStream:
    """A stream of lines under way to one client; each line leaves as it is written."""

    def __init__(
        self, request: web.BaseRequest, limits: Limits, headers: Mapping[str, str]
    ) -> None:
        self._request = request
        self._headers = headers
        self._limits = limits
        self._reply: web.StreamResponse | None = None

    @property
    def started(self) -> bool:
        """Whether the status has left, so that an error must travel as a line."""
        return self._reply is not None

    async def begin(self) -> None:
        """Send the status and the headers, unless they have left. Errors: as `write`."""
        async with patience(self._request, self._limits):
            await self._start()

    async def write(self, line: bytes) -> None:
        """Send one line. :raises ConnectionError: where the client is gone or stopped reading."""
        async with patience(self._request, self._limits):
            reply = await self._start()
            await reply.write(line + b"\n")

    async def finish(self) -> web.StreamResponse:
        """Mark the end, so that the client can tell it from a cut connection."""
        async with patience(self._request, self._limits):
            reply = await self._start()
            await reply.write_eof()
        return reply

    async def _start(self) -> web.StreamResponse:
        if self._reply is None:
            headers = {
                **SERVER,
                **self._headers,
                # For generated clients, which know no lines but hand bytes on.
                "Content-Type": BYTES if self._request.headers.get("Accept") == BYTES else NDJSON,
                "Cache-Control": "no-store",
                "X-Accel-Buffering": "no",  # or nginx keeps lines until its buffer is full
            }
            self._reply = web.StreamResponse(headers=headers)
            if is_unread(self._request):
                self._reply.force_close()
            await self._reply.prepare(self._request)
        return self._reply


@asynccontextmanager
async def patience(request: web.BaseRequest, limits: Limits) -> AsyncIterator[None]:
    """Cut the connection of a client that takes nothing for `write_seconds`."""
    try:
        async with asyncio.timeout(limits.write_seconds):
            yield
    except TimeoutError as error:
        if request.transport is not None:
            request.transport.abort()
        raise ConnectionResetError("the client stopped reading") from error
