"""A TCP relay that can simulate a network partition by silently dropping data."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Self


class Relay:
    """Forwards connections to `port` until `cut` is called. `heal` admits new connections."""

    def __init__(self, to: int) -> None:
        self._to = to
        self._server: asyncio.Server
        self._passing = asyncio.Event()
        self._passing.set()
        self._generation = 0
        self.port = 0
        self.connections = 0
        self.called = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._relay, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()

    def cut(self) -> None:
        """Drop all further data without closing the open connections."""
        self._generation += 1
        self._passing.clear()

    def heal(self) -> None:
        """Forward new connections again. Connections from before the cut stay dead."""
        self._passing.set()

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.called.set()
        generation = self._generation
        await self._passing.wait()
        with suppress(OSError):
            upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._to)
            await asyncio.gather(
                self._pass(reader, upstream_writer, generation),
                self._pass(upstream_reader, writer, generation),
            )

    async def _pass(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, generation: int
    ) -> None:
        try:
            while data := await reader.read(65536):
                if generation == self._generation:
                    writer.write(data)
                    await writer.drain()
        finally:
            writer.close()
