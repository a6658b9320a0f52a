"""A sparse NBD read accepts chunks in any order, but only if they cover the range exactly."""

from __future__ import annotations

import asyncio
import socket
import struct

import pytest

from blixard.fileio import nbd
from blixard.hypervisor.disks.nbd import NbdClient
from blixard.model.errors import BlixardError

DONE, DATA, HOLE = 1 << 16, 1, 2


@pytest.fixture(autouse=True)
def no_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.disks.nbd._handshake", lambda *_: 8)


async def read_with_hole(offset: int, length: int) -> bytes:
    """Read eight bytes from a server that sends the hole, and then the first four bytes."""
    client_end, server_end = socket.socketpair()

    def serve() -> None:
        handle = nbd.REQUEST.unpack(nbd.receive_exactly(server_end, nbd.REQUEST.size))[3]
        for kind, payload in (
            (HOLE, struct.pack(">QI", offset, length)),
            (DONE | DATA, bytes(8) + b"data"),
        ):
            header = nbd.REPLY.pack(nbd.CHUNK_MAGIC, kind, handle)
            server_end.sendall(header + struct.pack(">I", len(payload)) + payload)

    client = NbdClient(client_end, "the disk")
    try:
        await client.open("")
        data, _ = await asyncio.gather(client.read(0, 8, sparse=True), asyncio.to_thread(serve))
        return data
    finally:
        await client.close()
        server_end.close()


async def test_chunks_are_sorted_by_offset() -> None:
    assert await read_with_hole(4, 4) == b"data" + bytes(4)


@pytest.mark.parametrize(
    ("offset", "length", "message"),
    [(5, 4, "a gap"), (3, 4, "an overlap"), (4, 3, "7 bytes"), (4, 5, "9 bytes")],
)
async def test_inexact_reply_is_refused(offset: int, length: int, message: str) -> None:
    with pytest.raises(BlixardError, match=message):
        await read_with_hole(offset, length)
