"""Builds HTTP responses and sends them, with timeouts for slow clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

from aiohttp import web

from blixard.model.errors import BlixardError, Code
from blixard.transport.http.body import is_incomplete
from blixard.transport.http.codec import BYTES, JSON, NDJSON, encode_error
from blixard.transport.http.compression import COMPRESS_BYTES_MIN, compress
from blixard.transport.limits import Limits
from blixard.transport.status import http_status

SERVER_HEADER = {"Server": "blixard"}
_UNBLOCKED_WRITE_BYTES = 16 * 1024  # a quarter of asyncio's write buffer high-water mark


class MethodNotAllowedError(BlixardError):
    """A request used the wrong HTTP method. RFC 9110 requires status 405 and an Allow header."""

    def __init__(self, path: str, allow: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"{path} requires the HTTP method {allow}")
        self.allow = allow


class UpgradeRequiredError(BlixardError):
    """A bidirectional call did not request a WebSocket. The status is 426 (RFC 9110)."""

    def __init__(self, path: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"{path} requires a WebSocket (RFC 6455)")


def plain_response(body: bytes, content_type: str = JSON, status: int = 200) -> web.Response:
    """Return a non-streaming response."""
    headers = {**SERVER_HEADER, "Content-Type": content_type}
    return web.Response(body=body, status=status, headers=headers)


def error_response(error: BlixardError) -> web.Response:
    """Return the response for a call that failed before anything was sent."""
    reply = plain_response(encode_error(error), status=http_status(error))
    if isinstance(error, MethodNotAllowedError):
        reply.set_status(405)
        reply.headers["Allow"] = error.allow
    if isinstance(error, UpgradeRequiredError):
        reply.set_status(426)
        reply.headers.update({"Upgrade": "websocket", "Connection": "Upgrade"})
    if error.code is Code.UNAUTHENTICATED:
        reply.headers["WWW-Authenticate"] = "Bearer"
    if error.retry_after is not None:
        # RFC 9110 section 10.2.3 allows only integer seconds. The body has the exact value.
        reply.headers["Retry-After"] = str(max(0, -int(-error.retry_after // 1)))
    return reply


async def send(request: web.BaseRequest, reply: web.Response, limits: Limits) -> web.Response:
    """Send a complete response.

    :raises ConnectionError: if the client does not read it.
    """
    if is_incomplete(request):
        # Close the connection, because the unread rest of the body would otherwise be parsed as the
        # next request.
        reply.force_close()
    if isinstance(body := reply.body, bytes) and len(body) >= COMPRESS_BYTES_MIN:
        await compress(request, reply, body)
    async with (
        nullcontext() if _can_send_immediately(request, body) else write_timeout(request, limits)
    ):
        await reply.prepare(request)
        await reply.write_eof()
    return reply


def _can_send_immediately(request: web.BaseRequest, body: object) -> bool:
    """Return whether the body can be sent without waiting, and so needs no timeout."""
    idle = request.transport is not None and not request.transport.get_write_buffer_size()
    return idle and isinstance(body, bytes) and len(body) <= _UNBLOCKED_WRITE_BYTES


class LineStream:
    """A streaming response to one client. Each line is sent as soon as it is written."""

    def __init__(self, request: web.BaseRequest, limits: Limits) -> None:
        self._request = request
        self._limits = limits
        self._reply: web.StreamResponse | None = None

    @property
    def started(self) -> bool:
        """Whether the status has been sent, in which case an error must be sent as a line."""
        return self._reply is not None

    async def begin(self) -> None:
        """Send the status and the headers unless already sent. Raises as `write` does."""
        async with write_timeout(self._request, self._limits):
            await self._start()

    async def write(self, line: bytes) -> None:
        """Send one line.

        :raises ConnectionError: if the client is gone or stopped reading.
        """
        async with write_timeout(self._request, self._limits):
            reply = await self._start()
            await reply.write(line + b"\n")

    async def finish(self) -> web.StreamResponse:
        """End the stream, so that the client can distinguish the end from a lost connection."""
        async with write_timeout(self._request, self._limits):
            reply = await self._start()
            await reply.write_eof()
        return reply

    async def _start(self) -> web.StreamResponse:
        if self._reply is None:
            headers = {
                **SERVER_HEADER,
                # Clients that are generated from the OpenAPI document cannot parse NDJSON, so they
                # may request the same lines as raw bytes.
                "Content-Type": BYTES if self._request.headers.get("Accept") == BYTES else NDJSON,
                "Cache-Control": "no-store",
                "X-Accel-Buffering": "no",  # otherwise nginx holds lines until its buffer is full
            }
            self._reply = web.StreamResponse(headers=headers)
            if is_incomplete(self._request):
                self._reply.force_close()
            await self._reply.prepare(self._request)
        return self._reply


@asynccontextmanager
async def write_timeout(request: web.BaseRequest, limits: Limits) -> AsyncIterator[None]:
    """Abort the connection if the enclosed write takes longer than `write_seconds`."""
    try:
        async with asyncio.timeout(limits.write_seconds):
            yield
    except TimeoutError as error:
        if request.transport is not None:
            request.transport.abort()
        raise ConnectionResetError("the client stopped reading") from error
