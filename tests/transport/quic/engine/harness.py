"""Two QUIC engines on 127.0.0.1, and readers that record their callbacks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from blixard.aiokit.watermark import Watermark
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine import QuicEngine, Settings
from blixard.transport.quic.ports import Connection, PeerAddress, Reader, Stream
from tests.support.security.member_certificates import authority, member

TIMEOUT_SECONDS = 60.0
ALPNS = ("blixard/vm/1", "blixard/health/1")
SERVER = member(1)
CLIENT = member(2)


class RecordingReader:
    """A Reader that records its callbacks. `until` waits for a condition on them."""

    def __init__(self, *, consume: bool = True) -> None:
        self.stream: Stream
        self.data = bytearray()
        self.ended = False
        self.code: int | None = None
        self.writables = 0
        self.done = 0
        self._consume = consume
        self._changes = Watermark()

    def on_data(self, data: bytes, end: bool) -> None:
        self.data += data
        self.ended = end
        if self._consume:
            self.stream.consumed(len(data))
        self._changed()

    def on_writable(self) -> None:
        self.writables += 1
        self._changed()

    def on_reset(self, code: int) -> None:
        self.code = code
        self._changed()

    async def until(self, condition: Callable[[RecordingReader], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not condition(self):
                await self._changes.wait_for(self._changes.value + 1)

    def _changed(self) -> None:
        self._changes.advance(self._changes.value + 1)


class Echo(RecordingReader):
    """Writes back the data that it receives."""

    def on_data(self, data: bytes, end: bool) -> None:
        super().on_data(data, end)
        self.stream.write(data, end=end)


@dataclass
class Server:
    """A listening engine, with the connections, streams and rejections that it has seen."""

    engine: QuicEngine = field(init=False)
    port: int = 0
    make: Callable[[], RecordingReader] = Echo
    connections: list[Connection] = field(default_factory=list)
    readers: list[RecordingReader] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    changes: Watermark = field(default_factory=Watermark)

    def accept(self, connection: Connection) -> Callable[[Stream], Reader]:
        self.connections.append(connection)
        self.changes.advance(self.changes.value + 1)
        return self._opened

    def count(self, reason: str) -> None:
        self.refused.append(reason)
        self.changes.advance(self.changes.value + 1)

    async def until(self, condition: Callable[[Server], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not condition(self):
                await self.changes.wait_for(self.changes.value + 1)

    def _opened(self, stream: Stream) -> Reader:
        reader = self.make()
        reader.stream = stream
        self.readers.append(reader)
        self.changes.advance(self.changes.value + 1)
        return reader

    @property
    def address(self) -> PeerAddress:
        return PeerAddress("127.0.0.1", self.port)


@asynccontextmanager
async def serving(
    settings: Settings | None = None,
    make: Callable[[], RecordingReader] = Echo,
    port: int = 0,
    credentials: NodeCredentials | None = None,
) -> AsyncGenerator[Server]:
    """Start a listening engine for node 1."""
    server = Server(make=make)
    server.engine = engine = QuicEngine(
        credentials or authority().issue(SERVER), settings=settings, on_refusal=server.count
    )
    server.port = await engine.listen("127.0.0.1", port, alpns=ALPNS, accept=server.accept)
    try:
        yield server
    finally:
        await engine.close()


@asynccontextmanager
async def calling(settings: Settings | None = None) -> AsyncGenerator[QuicEngine]:
    """Start a client engine for node 2."""
    engine = QuicEngine(authority().issue(CLIENT), settings=settings)
    try:
        yield engine
    finally:
        await engine.close()


def open_stream(connection: Connection, reader: RecordingReader | None = None) -> RecordingReader:
    """Open a stream, and return its reader."""
    reader = reader or RecordingReader()
    reader.stream = connection.open(reader)
    return reader
