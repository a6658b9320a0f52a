"""A client of HTTP/2 that may break every rule: frames go out as they are given."""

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

Answer = Callable[[Any, Any], Any]
"""Has a stream of requests and grpc's context; a coroutine."""


class Client:
    """Connected to a server. `http` says what a client may; `send` says anything."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self.writer = writer
        self.http = H2Connection(H2Configuration(client_side=True))
        self.http.initiate_connection()
        self._events: list[events.Event] = []

    def send(self, *frames: Frame) -> None:
        """Write what h2 has to say, and then these."""
        self.writer.write(self.http.data_to_send() + b"".join(f.serialize() for f in frames))

    def call(self, *more: tuple[str, str], body: bytes | None = b"", path: str = "/s/m") -> int:
        """Begin a call; with a `body` it is the whole of it. Returns its stream."""
        stream = self._begin(path, more, body)
        self.send()
        return stream

    def calls(self, count: int, path: str) -> list[int]:
        """Make that many calls, which arrive as one. Returns their streams."""
        streams = [self._begin(path, (), b"") for _ in range(count)]
        self.send()
        return streams

    def _begin(self, path: str, more: Iterable[tuple[str, str]], body: bytes | None) -> int:
        stream = self.http.get_next_available_stream_id()
        given = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "x")]
        given += [("content-type", "application/grpc"), *more]
        self.http.send_headers(stream, given)
        if body is not None:
            self.http.send_data(stream, frame_message(body), end_stream=True)
        return stream

    async def read(self) -> bytes:
        """What the server writes. :raises EOFError: where it ends the connection."""
        async with asyncio.timeout(60):
            if data := await self._reader.read(65536):
                return data
        raise EOFError

    async def hear(self, *kinds: type[events.Event], stream: int | None = None) -> Any:
        """The next event of these kinds. :raises EOFError: where the server ends the connection."""
        while True:
            for at, event in enumerate(self._events):
                if isinstance(event, kinds) and stream in (None, getattr(event, "stream_id", None)):
                    del self._events[at]
                    return event
            self._events += self.http.receive_data(await self.read())
            self.send()

    async def status(self, stream: int) -> int:
        """The status that a call ended with."""
        while True:
            headers: Any = await self.hear(*_HEADERS, stream=stream)
            if found := dict(headers.headers).get(b"grpc-status"):
                return int(found)

    async def until_cut_off(self) -> int:
        """Wait until the server ends the connection. Returns the reason that it gave."""
        return int((await self.hear(events.ConnectionTerminated)).error_code or 0)


class Served(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Every path has the same answer."""

    def __init__(self, answer: Answer) -> None:
        self._answer = answer

    def service(self, details: Any) -> Any:
        return grpc.stream_stream_rpc_method_handler(self._answer)


@asynccontextmanager
async def serving(answer: Answer, **limits: Any) -> AsyncIterator[tuple[Listener, Path]]:
    """A listener on a Unix socket, and the socket."""
    with short_directory() as folder:
        path = folder / "grpc.sock"
        listener = Listener(Limits(**limits))
        listener.add_generic_rpc_handlers((Served(answer),))
        sock = socket.socket(socket.AF_UNIX)
        bind(sock, str(path), path)
        listener.listen(sock)
        try:
            yield listener, path
        finally:
            await listener.close(0.1)


@asynccontextmanager
async def connected(path: Path) -> AsyncIterator[Client]:
    """A client of the server at a socket."""
    reader, writer = await asyncio.open_unix_connection(path)
    client = Client(reader, writer)
    client.send()
    try:
        await client.hear(events.WindowUpdated)
        yield client
    finally:
        writer.close()
