"""What slow readers and eager writers cost, and how an engine ends."""

from __future__ import annotations

import asyncio

import pytest

from blixard.transport.quic.engine import Settings
from blixard.transport.quic.engine.streams import REFUSED
from tests.transport.quic.engine.harness import (
    ALPNS,
    PATIENCE,
    SERVER,
    Heard,
    calling,
    opened,
    serving,
)

KIB = 1024
BLOCK = 16 * KIB
SMALL = Settings(stream_window=64 * KIB, connection_window=256 * KIB, write_buffer=64 * KIB)


class Lazy(Heard):
    """Consumes nothing by itself."""

    def __init__(self) -> None:
        super().__init__(consume=False)


class Eager(Heard):
    """Writes as much as it may, for ever."""

    written = 0

    def on_writable(self) -> None:
        super().on_writable()
        more = True
        while more:
            more = self.stream.write(bytes(BLOCK))
            self.written += BLOCK


async def test_a_slow_reader_bounds_what_both_sides_keep() -> None:
    async with serving(SMALL, Lazy) as server, calling(SMALL) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        writer = Eager()
        opened(connection, writer)
        writer.on_writable()
        assert writer.written == SMALL.write_buffer
        await server.until(lambda one: bool(one.readers))
        reader = server.readers[0]
        await reader.until(lambda one: len(one.data) == SMALL.stream_window)
        # Others are not held up, and nothing more comes before this one is read.
        for number in range(1, 10):
            other = opened(connection)
            other.stream.write(b"to another", end=True)
            await server.until(lambda one: len(one.readers) > number)  # noqa: B023 - awaited here
            await server.readers[number].until(lambda one: one.ended)
        assert len(reader.data) == SMALL.stream_window
        assert writer.written <= SMALL.stream_window + SMALL.write_buffer + BLOCK

        # Who reads lets the writer go on, for as long as it likes.
        for _ in range(20):
            seen = len(reader.data)
            reader.stream.consumed(seen - reader.done)
            reader.done = seen
            await reader.until(lambda one: len(one.data) > seen)  # noqa: B023 - awaited here
        assert writer.written <= len(reader.data) + SMALL.write_buffer + BLOCK


async def test_what_nobody_consumes_is_free_again_when_its_stream_is_reset() -> None:
    async with serving(SMALL, Lazy) as server, calling(SMALL) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        for number in range(12):
            writer = opened(connection)
            writer.stream.write(bytes(SMALL.stream_window))
            await server.until(lambda one: len(one.readers) > number)  # noqa: B023 - awaited here
            reader = server.readers[number]
            await reader.until(lambda one: len(one.data) == SMALL.stream_window)
            if number % 2:
                writer.stream.reset(7)
                await reader.until(lambda one: one.code == 7)
            else:
                reader.stream.reset(8)
                await writer.until(lambda one: one.code == 8)


async def test_more_streams_than_the_peer_allows_wait_for_their_turn() -> None:
    few = Settings(streams=4)
    async with serving(few) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        readers = [opened(connection) for _ in range(50)]
        for reader in readers:
            reader.stream.write(b"one")
        await server.until(lambda one: len(one.readers) == 4)
        for reader in readers:
            reader.stream.write(b" two", end=True)
        for reader in readers:
            await reader.until(lambda one: one.ended)
            assert reader.data == b"one two"


async def test_an_engine_that_closes_lets_what_is_under_way_finish() -> None:
    async with serving(make=Heard) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(connection)
        reader.stream.write(b"a question", end=True)
        await server.until(lambda one: bool(one.readers))
        await server.readers[0].until(lambda one: one.ended)
        async with asyncio.timeout(PATIENCE), asyncio.TaskGroup() as tasks:
            tasks.create_task(server.engine.close(grace_seconds=PATIENCE))
            await asyncio.sleep(0)
            late = opened(connection)
            late.stream.write(b"too late", end=True)
            await late.until(lambda one: one.code == REFUSED)
            answer = bytes(500_000)
            server.readers[0].stream.write(answer, end=True)
            await reader.until(lambda one: one.ended)
            assert bytes(reader.data) == answer
            assert "shutting down" in await connection.wait_closed()


async def test_an_engine_waits_no_longer_than_it_may() -> None:
    async with serving(make=Heard) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(connection)
        reader.stream.write(b"a question")
        await server.until(lambda one: bool(one.readers))
        async with asyncio.timeout(PATIENCE):
            await server.engine.close(grace_seconds=0.2)
        await reader.until(lambda one: one.code is not None)
        assert server.readers[0].code is not None


@pytest.mark.parametrize("ends", [False, True])
async def test_writing_to_a_stream_that_is_broken_does_nothing(ends: bool) -> None:
    async with serving(make=Heard) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(connection)
        reader.stream.write(b"a question")
        await server.until(lambda one: bool(one.readers))
        server.readers[0].stream.reset(3)
        await reader.until(lambda one: one.code == 3)
        assert reader.stream.write(b"more", end=ends)
        connection.close()
        assert reader.stream.write(b"more")
        reader.stream.reset(4)
