"""A TCP proxy that delivers requests but can drop the responses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class ResponseDroppingProxy:
    """Forwards `port` on 127.0.0.1 to the server. Drops responses from `drop_responses` to
    `heal`.
    """

    def __init__(self) -> None:
        self.port = 0
        self._forwarding_responses = asyncio.Event()
        self._forwarding_responses.set()
        self._writers: set[asyncio.StreamWriter] = set()

    def drop_responses(self) -> None:
        """Drop all data from the server from now on."""
        self._forwarding_responses.clear()

    def heal(self) -> None:
        """Abort existing connections, which have lost data, and forward normally again."""
        for end in self._writers:
            end.transport.abort()
        self._writers.clear()
        self._forwarding_responses.set()

    async def serve(
        self, to_port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Relay one connection."""
        server_reader, back = await asyncio.open_connection("127.0.0.1", to_port)
        self._writers |= {writer, back}

        async def pump(source: asyncio.StreamReader, end: asyncio.StreamWriter, mute: bool) -> None:
            try:
                while data := await source.read(65536):
                    if not mute or self._forwarding_responses.is_set():
                        end.write(data)
                        await end.drain()
            except ConnectionError:
                pass
            end.close()

        await asyncio.gather(pump(reader, back, False), pump(server_reader, writer, True))


@asynccontextmanager
async def response_dropping_proxy(to_port: int) -> AsyncIterator[ResponseDroppingProxy]:
    """Run a proxy in front of a server on loopback."""
    proxy = ResponseDroppingProxy()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await proxy.serve(to_port, reader, writer)

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    proxy.port = server.sockets[0].getsockname()[1]
    try:
        yield proxy
    finally:
        server.close()
        proxy.heal()
