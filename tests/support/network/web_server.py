"""A loopback web server with scripted responses, which may be malformed."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Request:
    """A request's target and headers. Header names are lowercase.

    `arrived` waits until the client has received the given number of bytes of the file.
    """

    target: str
    headers: dict[str, str]
    arrived: Callable[[int], Awaitable[None]]

    @property
    def offset(self) -> int:
        """The start of the requested range, or 0 without a Range header."""
        text = self.headers.get("range", "bytes=0-")
        return int(text.removeprefix("bytes=").removesuffix("-"))


Responder = Callable[[Request, asyncio.StreamWriter], Awaitable[None]]


@dataclass
class WebServer:
    """A running server. `responders` are used in order, and the last answer repeats.

    If the client reports to `progress`, an answer can wait until data has arrived. That matters
    because bytes in flight are lost when a connection breaks.
    """

    host: str
    port: int
    scheme: str
    responders: list[Responder]
    requests: list[Request] = field(default_factory=list)

    _bytes_received: int = 0
    _progress_changed: asyncio.Event = field(default_factory=asyncio.Event)

    def progress(self, done: int, total: int | None) -> None:
        self._bytes_received = done
        self._progress_changed.set()

    async def arrived(self, count: int) -> None:
        while self._bytes_received < count:
            self._progress_changed.clear()
            await self._progress_changed.wait()

    def url(self, path: str = "/disk.raw", host: str = "") -> str:
        return f"{self.scheme}://{host or self.host}:{self.port}{path}"


@asynccontextmanager
async def web_server(
    *responders: Responder,
    host: str = "127.0.0.1",
    port: int = 0,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[WebServer]:
    """Serve until the block ends, then close all connections."""
    handlers: set[asyncio.Task[None]] = set()
    served = WebServer(host, 0, "http" if tls is None else "https", list(responders))

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        handlers.add(task)
        try:
            lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            pairs = (line.partition(": ") for line in lines[1:] if line)
            headers = {name.lower(): text for name, _, text in pairs}
            served.progress(0, None)
            asked = Request(lines[0].split(" ")[1], headers, served.arrived)
            served.requests.append(asked)
            answer = (
                served.responders[0] if len(served.responders) == 1 else served.responders.pop(0)
            )
            await answer(asked, writer)
            await writer.drain()
        except (ConnectionError, asyncio.IncompleteReadError):
            pass  # the client disconnected, which some tests intend
        finally:
            handlers.discard(task)
            writer.close()

    server = await asyncio.start_server(handle, host, port, ssl=tls)
    served.port = server.sockets[0].getsockname()[1]
    try:
        yield served
    finally:
        server.close()
        for task in handlers:
            task.cancel()


def head(status: str, *headers: str) -> bytes:
    return "\r\n".join((f"HTTP/1.1 {status}", *headers, "", "")).encode()


def raw_response(raw: bytes) -> Responder:
    """Return an answer that sends `raw` and closes the connection."""

    async def respond(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(raw)

    return respond


def file(content: bytes, *headers: str, upto: int | None = None) -> Responder:
    """Return an answer that serves a file with range support, cut off at ``upto`` if given.

    A range is served only if If-Range is absent or matches the ETag in `headers`.
    """

    async def respond(asked: Request, writer: asyncio.StreamWriter) -> None:
        offset = asked.offset
        condition = asked.headers.get("if-range")
        if condition is not None and f"ETag: {condition}" not in headers:
            offset = 0
        whole = f"bytes {offset}-{len(content) - 1}/{len(content)}"
        status = ("206 Partial Content", f"Content-Range: {whole}") if offset else ("200 OK",)
        length = f"Content-Length: {len(content) - offset}"
        writer.write(head(*status, length, *headers) + content[offset:upto])
        if upto is not None:
            await writer.drain()
            await asked.arrived(upto)

    return respond


def redirect(location: str, status: str = "302 Found") -> Responder:
    return raw_response(head(status, f"Location: {location}", "Content-Length: 0"))
