"""Floods the gRPC listener of a test daemon on loopback for a given time.

    python -m tests.support.network.grpc_flood LOAD SECONDS PORT [TOKEN]

The requests are prepared HTTP/2 frames, because a gRPC library would need as much CPU time per call
as the server. Prints the number of calls that were sent, or of connections for that load.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable
from contextlib import suppress
from itertools import count, islice

from tests.support.network.tls_flood import context

CONNECTIONS = 32
CALLS_PER_CONNECTION = 1000
"""The number of concurrent calls, which is just below the server's limit."""

_LIST = "/blixard.v1.VmService/ListVms"
_WATCH = "/blixard.v1.WatchService/Watch"
_STREAM_SECONDS = 4
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
_END_STREAM = _ACK = 1
_END_HEADERS = 4
_CANCEL = 8


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


class Connection:
    """Sends calls with empty requests, and discards the replies."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, token: str
    ) -> None:
        self._reader, self._writer, self._token = reader, writer, token
        self._stream_ids = count(1, 2)
        self.calls = 0
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(_SETTINGS, 0, 0))
        writer.write(_frame(_WINDOW_UPDATE, 0, 0, (2**30).to_bytes(4)))

    async def start_calls(self, path: str, *, cancel: bool = False) -> Iterable[int]:
        """Start as many calls as the connection may have, and return their stream IDs."""
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":path": path,
            ":authority": "localhost",
            "te": "trailers",
            "content-type": "application/grpc",
        } | ({"authorization": f"Bearer {self._token}"} if self._token else {})
        # HPACK's literal fields without indexing, for names and values below 127 bytes.
        block = b"".join(
            bytes((0, len(name), *name.encode(), len(value), *value.encode()))
            for name, value in headers.items()
        )
        streams = list(islice(self._stream_ids, CALLS_PER_CONNECTION))
        self._writer.write(
            b"".join(
                _frame(_HEADERS, _END_HEADERS, stream, block)
                + _frame(_DATA, _END_STREAM, stream, bytes(5))
                + (_frame(_RST_STREAM, 0, stream, _CANCEL.to_bytes(4)) if cancel else b"")
                for stream in streams
            )
        )
        self.calls += len(streams)
        await self._writer.drain()
        return streams

    async def read_until_ended(self, streams: Iterable[int]) -> None:
        """Read frames until the server has ended all of these streams."""
        waiting = set(streams)
        while waiting:
            header = await self._reader.readexactly(9)
            payload = await self._reader.readexactly(int.from_bytes(header[:3]))
            kind, flags = header[3:5]
            if kind == _RST_STREAM or (kind == _HEADERS and flags & _END_STREAM):
                waiting.discard(int.from_bytes(header[5:]))
            elif kind in (_SETTINGS, _PING) and not flags & _ACK:
                self._writer.write(_frame(kind, _ACK, 0, payload if kind == _PING else b""))


async def _calls(connection: Connection) -> None:
    while True:
        await connection.read_until_ended(await connection.start_calls(_LIST))


async def _cancelled_calls(connection: Connection) -> None:
    await connection.start_calls(_LIST, cancel=True)
    await connection.read_until_ended(await connection.start_calls(_LIST))


async def _streams(connection: Connection) -> None:
    """Open streams, and later drop all of them together with the connection."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_STREAM_SECONDS):
            await connection.read_until_ended(await connection.start_calls(_WATCH))


async def _connections(connection: Connection) -> None:
    connection.calls = 1


LOADS = {
    "calls": _calls,
    "cancelled-calls": _cancelled_calls,
    "streams": _streams,
    "connections": _connections,
}


async def main(load: str, seconds: float, port: int, token: str) -> None:
    """Run a load on `CONNECTIONS` connections, and replace each connection that ends."""
    tls, sent = context(), 0

    async def repeat() -> None:
        nonlocal sent
        while True:
            with suppress(OSError, asyncio.IncompleteReadError):
                reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
                connection = Connection(reader, writer, token)
                try:
                    await LOADS[load](connection)
                finally:
                    sent += connection.calls
                    writer.transport.abort()

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await asyncio.gather(*(repeat() for _ in range(CONNECTIONS)))
    print(sent)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], float(sys.argv[2]), int(sys.argv[3]), "".join(sys.argv[4:])))
