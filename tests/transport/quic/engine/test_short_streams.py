"""Many short streams, which take a way of their own: on bad paths, with little credit, at once."""

from __future__ import annotations

import asyncio
import os
import threading

import pytest

from blixard.transport.quic.engine import Settings
from blixard.transport.quic.engine.short_streams import SHORT_STREAM_BYTES
from blixard.transport.quic.engine.streams import SHORT_STREAM_BATCH
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.network.udp_relay import LinkConditions, UdpRelay
from tests.transport.quic.engine.harness import ALPNS, PATIENCE, SERVER, calling, opened, serving

STREAMS = 400


async def exchange(connection: Connection, lengths: range) -> None:
    """Echo streams of these lengths, all at a time."""
    sent = {opened(connection): os.urandom(length) for length in lengths}
    for reader, data in sent.items():
        reader.stream.write(data, end=True)
    for reader, data in sent.items():
        await reader.until(lambda one: one.ended or one.code is not None)
        assert bytes(reader.data) == data


@pytest.mark.parametrize(
    "path",
    [
        LinkConditions(loss=0.05),
        LinkConditions(delay_seconds=0.002, reordered=0.1),
        LinkConditions(delay_seconds=0.01, loss=0.2),
    ],
    ids=["loss", "reordering", "much loss"],
)
async def test_each_arrives_once_and_whole(path: LinkConditions) -> None:
    # Where every fifth packet is lost, so are two pings in a row now and then.
    patient = Settings(idle_seconds=PATIENCE)
    async with (
        serving(patient) as server,
        calling(patient) as engine,
        UdpRelay(server.port, path, seed=1) as relay,
    ):
        connection = await engine.connect(
            PeerAddress("127.0.0.1", relay.port), alpn=ALPNS[0], server_name=SERVER.host
        )
        for _ in range(3):
            await exchange(connection, range(STREAMS))
        assert len(server.readers) == 3 * STREAMS


async def test_from_the_shortest_to_those_that_are_too_long() -> None:
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        await exchange(connection, range(SHORT_STREAM_BYTES - 20, SHORT_STREAM_BYTES + 20))
        await exchange(connection, range(20))


async def test_they_keep_to_the_peers_windows() -> None:
    few = Settings(streams=8, stream_window=4096, connection_window=4096)
    async with serving(few) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        await exchange(connection, range(500, 600))


async def test_one_that_is_given_up_at_once_is_not_sent() -> None:
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader, other = opened(connection), opened(connection)
        reader.stream.write(b"never mind", end=True)
        reader.stream.reset(7)
        other.stream.write(b"this", end=True)
        await other.until(lambda one: one.ended)
        assert [bytes(one.data) for one in server.readers] == [b"", b"this"]


async def test_the_peer_has_many_before_the_turn_is_over_that_writes_them() -> None:
    seen = threading.Event()

    async def write(address: PeerAddress) -> bool:
        async with calling() as engine:
            connection = await engine.connect(address, alpn=ALPNS[0], server_name=SERVER.host)
            for _ in range(SHORT_STREAM_BATCH):
                opened(connection).stream.write(b"work", end=True)
            return seen.wait(PATIENCE)  # this loop stands still meanwhile

    async with serving() as server, asyncio.TaskGroup() as tasks:
        writing = tasks.create_task(asyncio.to_thread(asyncio.run, write(server.address)))
        await server.until(lambda one: len(one.readers) == SHORT_STREAM_BATCH)
        seen.set()
        assert await writing
