"""The commands of a peer program, which are the same for iroh's endpoints and for Blixard's.

A program reads one JSON array per line, ``[COMMAND, ARGUMENT...]``, and prints one JSON value for
each. It first prints its peer ID, and exits when its input ends.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import struct
import sys
import time
from typing import Protocol

BLOCK_BYTES = 256 * 1024

# The number of bytes that follow, and the number of bytes requested in return.
_REQUEST = struct.Struct("!QQ")


class Stream(Protocol):
    async def send(self, data: bytes) -> None: ...

    async def receive(self, count: int) -> bytes: ...


class Endpoint(Protocol):
    peer_id: str

    def addresses(self) -> list[str]:
        """Return the UDP addresses that the endpoint offers to others, as ``IP:PORT``."""

    def expect(self, peer_id: str) -> None:
        """Learn the ID of a peer that will connect, as a node does from the member list."""

    async def connect(self, peer_id: str) -> Stream:
        """Open a stream to a peer, knowing only its ID and the relay."""

    def is_direct(self) -> bool:
        """Return whether the latest connection bypasses the relay."""


async def serve_commands(endpoint: Endpoint) -> None:
    """Run the commands from standard input."""
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(lines), sys.stdin
    )
    print(json.dumps(endpoint.peer_id), flush=True)
    stream: Stream
    async for line in lines:
        result: object = None
        match json.loads(line):
            case ["addresses"]:
                result = endpoint.addresses()
            case ["expect", peer_id]:
                endpoint.expect(peer_id)
            case ["connect", peer_id]:
                stream = await endpoint.connect(peer_id)
            case ["is_direct"]:
                result = endpoint.is_direct()
            case ["exchange", sent, received, repetitions]:
                result = [await _exchange(stream, sent, received) for _ in range(repetitions)]
            case unknown:
                raise ValueError(unknown)
        print(json.dumps(result), flush=True)


async def answer(stream: Stream) -> None:
    """Answer the requests of `_exchange` until the stream raises an error."""
    while True:
        incoming, outgoing = _REQUEST.unpack(await stream.receive(_REQUEST.size))
        digest = hashlib.sha256()
        await _receive(stream, incoming, digest)
        await _send(stream, outgoing, digest)
        await stream.send(digest.digest())


async def _exchange(stream: Stream, sent: int, received: int) -> float:
    """Send and receive random bytes, verify both directions, and return the seconds taken."""
    digest, started_at = hashlib.sha256(), time.perf_counter()
    await stream.send(_REQUEST.pack(sent, received))
    await _send(stream, sent, digest)
    await _receive(stream, received, digest)
    if await stream.receive(digest.digest_size) != digest.digest():
        raise ValueError("the data was corrupted")
    return time.perf_counter() - started_at


async def _send(stream: Stream, count: int, digest: hashlib._Hash) -> None:
    block = os.urandom(min(count, BLOCK_BYTES))
    for start in range(0, count, BLOCK_BYTES):
        data = (start.to_bytes(8) + block)[: min(BLOCK_BYTES, count - start)]
        digest.update(data)
        await stream.send(data)


async def _receive(stream: Stream, count: int, digest: hashlib._Hash) -> None:
    for start in range(0, count, BLOCK_BYTES):
        digest.update(await stream.receive(min(BLOCK_BYTES, count - start)))
