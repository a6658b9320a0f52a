"""Two engines on 127.0.0.1, and readers that keep what they are told."""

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

PATIENCE = 60.0
ALPNS = ("blixard/vm/1", "blixard/health/1")
SERVER = member(1)
CLIENT = member(2)


class Heard:
    """A Reader that keeps what it is told; `until` waits for it."""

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

    async def until(self, condition: Callable[[Heard], bool]) -> None:
        async with asyncio.timeout(PATIENCE):
            while not condition(self):
                await self._changes.wait_for(self._changes.value + 1)

    def _changed(self) -> None:
        self._changes.advance(self._changes.value + 1)


class Echo(Heard):
    """Answers with what it was sent."""

    def on_data(self, data: bytes, end: bool) -> None:
        super().on_data(data, end)
        self.stream.write(data, end=end)


@dataclass
class Server:
    """A listening engine and what it was told."""

    engine: QuicEngine = field(init=False)
    port: int = 0
    make: Callable[[], Heard] = Echo
    connections: list[Connection] = field(default_factory=list)
    readers: list[Heard] = field(default_factory=list)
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
        async with asyncio.timeout(PATIENCE):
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
    make: Callable[[], Heard] = Echo,
    port: int = 0,
    credentials: NodeCredentials | None = None,
) -> AsyncGenerator[Server]:
    """A listening engine of node 1."""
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
    """An engine of node 2 that connects."""
    engine = QuicEngine(authority().issue(CLIENT), settings=settings)
    try:
        yield engine
    finally:
        await engine.close()


def opened(connection: Connection, reader: Heard | None = None) -> Heard:
    """A new stream with its reader."""
    reader = reader or Heard()
    reader.stream = connection.open(reader)
    return reader
