"""Makes short read-only calls over the daemon's Unix socket without importing aiohttp.

Importing aiohttp would increase the CPU time of ``blixard vm list`` by about 50%.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, closing, suppress
from functools import cached_property

import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.legacy_json import older_form
from blixard.schema.methods import Effect, Kind, Method
from blixard.transport.calls import deadline_after, seconds_until
from blixard.transport.endpoint import Endpoint
from blixard.transport.http.codec import JSON, PREFIX, decode_error, decode_reply
from blixard.transport.integers import check_integers

_VERSION = b"HTTP/1.1 "
_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *([0-9]{1,12})\r\n", re.IGNORECASE)


class LocalReads:
    """Sends short read-only calls directly, and other calls through the aiohttp-based HTTP client.

    If a read gets no well-formed answer, the read is sent again through the HTTP client. Repeating
    is safe, because a read changes nothing. This way, only the HTTP client has to diagnose
    connection problems.

    :param open_client: creates the HTTP client for the same socket, when it is first needed.
    """

    def __init__(self, path: str, caller: str, open_client: Callable[[], Endpoint]) -> None:
        self._path = path
        self._caller = caller
        self._open_client = open_client

    @cached_property
    def _client(self) -> Endpoint:
        return self._open_client()

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - required by the Endpoint protocol
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Make a call with a single reply: directly for a short read, else with the HTTP client."""
        deadline = deadline_after(timeout)
        if method.effect is Effect.READ and method.kind is Kind.UNARY and not method.waits:
            try:
                async with asyncio.timeout_at(deadline):
                    reply = await self._read(method, request, timeout)
            except TimeoutError as error:
                message = f"{method.key} did not finish before its deadline"
                raise BlixardError(Code.DEADLINE_EXCEEDED, message) from error
            if reply is not None:
                return reply
        return await self._client.unary(
            method, request, request_id=request_id, timeout=seconds_until(deadline), body=body
        )

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - required by the Endpoint protocol
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Make a streaming call with the HTTP client."""
        items = self._client.stream(
            method, request, request_id=request_id, timeout=timeout, inputs=inputs
        )
        async with aclosing(items):
            async for item in items:
                yield item

    async def close(self) -> None:
        """Close the HTTP client if it was created."""
        if "_client" in self.__dict__:
            await self._client.close()

    async def _read(self, method: Method, request: Value, seconds: float | None) -> Value | None:
        """Return the reply, or None if the call must be left to the HTTP client.

        :raises BlixardError: the daemon's error.
        """
        check_integers(request)
        with suppress(OSError, EOFError, ValueError, TypeError, asyncio.LimitOverrunError):
            message = self._encode(method, request, seconds)
            reader, writer = await asyncio.open_unix_connection(self._path)
            with closing(writer):
                writer.write(message)
                if await reader.readexactly(len(_VERSION)) != _VERSION:
                    return None
                head = await reader.readuntil(b"\r\n\r\n")
                if (length := _CONTENT_LENGTH.search(head)) is None:
                    return None
                data = await reader.readexactly(int(length[1]))
            if head.startswith(b"200 "):
                return decode_reply(method.reply, data)
            if error := decode_error(data):
                raise error
        return None

    def _encode(self, method: Method, request: Value, seconds: float | None) -> bytes:
        data = older_form(msgspec.json.encode(request))
        lines = [
            f"POST {PREFIX}{method.key} HTTP/1.1",
            "Host: localhost",
            "Connection: close",
            "Accept-Encoding: identity",
            f"Content-Type: {JSON}",
            f"Content-Length: {len(data)}",
        ]
        if self._caller:
            lines.append(f"Blixard-Caller: {self._caller}")
        if seconds is not None:
            lines.append(f"Blixard-Timeout: {max(seconds, 0.0):.6f}")
        return "\r\n".join([*lines, "", ""]).encode() + data
