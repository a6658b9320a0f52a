"""An HTTP/2 client that sends frames exactly as given, even if they violate the protocol."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from hyperframe.frame import Frame

from blixard.transport.grpc.listener import Listener
from blixard.transport.grpc.messages import frame_message
from blixard.transport.limits import Limits
from blixard.transport.listening import bind
from tests.support.unix import short_directory

_HEADERS = (events.ResponseReceived, events.TrailersReceived)

Handler = Callable[[Any, Any], Any]
"""A coroutine function that takes a stream of requests and the gRPC context."""


class Client:
    """A connected client. `http` produces valid frames, and `send` writes arbitrary frames."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self.writer = writer
        self.http = H2Connection(H2Configuration(client_side=True))
        self.http.initiate_connection()
        self._events: list[events.Event] = []

    def send(self, *frames: Frame) -> None:
        """Write the pending output of h2, followed by `frames`."""
        self.writer.write(self.http.data_to_send() + b"".join(f.serialize() for f in frames))

    def call(
        self, *extra_headers: tuple[str, str], body: bytes | None = b"", path: str = "/s/m"
    ) -> int:
        """Start a call and return its stream ID. Unless `body` is None, also end the request."""
        stream = self._begin(path, extra_headers, body)
        self.send()
        return stream

    def calls(self, count: int, path: str) -> list[int]:
        """Send `count` calls in a single write, and return their stream IDs."""
        streams = [self._begin(path, (), b"") for _ in range(count)]
        self.send()
        return streams

    def _begin(
        self, path: str, extra_headers: Iterable[tuple[str, str]], body: bytes | None
    ) -> int:
        stream = self.http.get_next_available_stream_id()
        request_headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "x"),
        ]
        request_headers += [("content-type", "application/grpc"), *extra_headers]
        self.http.send_headers(stream, request_headers)
        if body is not None:
            self.http.send_data(stream, frame_message(body), end_stream=True)
        return stream

    async def read(self) -> bytes:
        """Return the next bytes from the server, or raise EOFError if it closed the connection."""
        async with asyncio.timeout(60):
            if data := await self._reader.read(65536):
                return data
        raise EOFError

    async def next_event(self, *kinds: type[events.Event], stream: int | None = None) -> Any:
        """Return the next event of one of `kinds`, or raise EOFError if the connection ends."""
        while True:
            for at, event in enumerate(self._events):
                if isinstance(event, kinds) and stream in (None, getattr(event, "stream_id", None)):
                    del self._events[at]
                    return event
            self._events += self.http.receive_data(await self.read())
            self.send()

    async def status(self, stream: int) -> int:
        """Return the gRPC status code of a call."""
        while True:
            headers: Any = await self.next_event(*_HEADERS, stream=stream)
            if found := dict(headers.headers).get(b"grpc-status"):
                return int(found)

    async def wait_for_disconnect(self) -> int:
        """Wait until the server ends the connection, and return its HTTP/2 error code."""
        return int((await self.next_event(events.ConnectionTerminated)).error_code or 0)


class CatchAllHandler(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Routes every path to the same handler."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler

    def service(self, details: Any) -> Any:
        return grpc.stream_stream_rpc_method_handler(self._handler)


@asynccontextmanager
async def serving(handler: Handler, **limits: Any) -> AsyncIterator[tuple[Listener, Path]]:
    """Start a listener on a Unix socket, and yield the listener and the socket path."""
    with short_directory() as folder:
        path = folder / "grpc.sock"
        listener = Listener(Limits(**limits))
        listener.add_generic_rpc_handlers((CatchAllHandler(handler),))
        sock = socket.socket(socket.AF_UNIX)
        bind(sock, str(path), path)
        listener.listen(sock)
        try:
            yield listener, path
        finally:
            await listener.close(0.1)


@asynccontextmanager
async def connected(path: Path) -> AsyncIterator[Client]:
    """Connect a client to the server at `path`."""
    reader, writer = await asyncio.open_unix_connection(path)
    client = Client(reader, writer)
    client.send()
    try:
        await client.next_event(events.WindowUpdated)
        yield client
    finally:
        writer.close()
