"""Short streams, as in small calls, under packet loss, small windows and high concurrency."""

from __future__ import annotations

import os

import pytest

from blixard.transport.quic.engine import Settings
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.network.udp_relay import LinkConditions, UdpRelay
from tests.transport.quic.engine.harness import (
    ALPNS,
    SERVER,
    TIMEOUT_SECONDS,
    calling,
    open_stream,
    serving,
)

STREAMS = 400


async def exchange(connection: Connection, lengths: range) -> None:
    """Echo concurrent streams of the given lengths."""
    sent = {open_stream(connection): os.urandom(length) for length in lengths}
    for reader, data in sent.items():
        reader.stream.write(data, end=True)
    for reader, data in sent.items():
        await reader.until(lambda state: state.ended or state.code is not None)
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
async def test_each_stream_arrives_once_and_intact(path: LinkConditions) -> None:
    # At 20% loss, two consecutive pings are sometimes lost.
    long_timeouts = Settings(idle_seconds=TIMEOUT_SECONDS)
    async with (
        serving(long_timeouts) as server,
        calling(long_timeouts) as engine,
        UdpRelay(server.port, path, seed=1) as relay,
    ):
        connection = await engine.connect(
            PeerAddress("127.0.0.1", relay.port), alpn=ALPNS[0], server_name=SERVER.host
        )
        for _ in range(3):
            await exchange(connection, range(STREAMS))
        assert len(server.readers) == 3 * STREAMS


async def test_short_streams_respect_the_peers_windows() -> None:
    few = Settings(streams=8, stream_window=4096, connection_window=4096)
    async with serving(few) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        await exchange(connection, range(500, 600))


async def test_stream_that_is_reset_immediately_sends_no_data() -> None:
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader, other = open_stream(connection), open_stream(connection)
        reader.stream.write(b"never mind", end=True)
        reader.stream.reset(7)
        other.stream.write(b"this", end=True)
        await other.until(lambda state: state.ended)
        assert [bytes(each.data) for each in server.readers] == [b"", b"this"]
