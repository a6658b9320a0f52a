"""Flow control with slow readers and fast writers, and engine shutdown."""

from __future__ import annotations

import asyncio

import pytest

from blixard.transport.quic.engine import Settings
from blixard.transport.quic.engine.streams import REFUSED
from tests.transport.quic.engine.harness import (
    ALPNS,
    SERVER,
    TIMEOUT_SECONDS,
    RecordingReader,
    calling,
    open_stream,
    serving,
)

KIB = 1024
BLOCK = 16 * KIB
SMALL = Settings(stream_window=64 * KIB, connection_window=256 * KIB, write_buffer=64 * KIB)


class StalledReader(RecordingReader):
    """A reader that never consumes data automatically."""

    def __init__(self) -> None:
        super().__init__(consume=False)


class EndlessWriter(RecordingReader):
    """A writer that always writes as much as flow control allows."""

    written = 0

    def on_writable(self) -> None:
        super().on_writable()
        more = True
        while more:
            more = self.stream.write(bytes(BLOCK))
            self.written += BLOCK


async def test_slow_reader_bounds_the_buffers_on_both_sides() -> None:
    async with serving(SMALL, StalledReader) as server, calling(SMALL) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        writer = EndlessWriter()
        open_stream(connection, writer)
        writer.on_writable()
        assert writer.written == SMALL.write_buffer
        await server.until(lambda state: bool(state.readers))
        reader = server.readers[0]
        await reader.until(lambda state: len(state.data) == SMALL.stream_window)
        # Other streams are not blocked, and this stream receives no more until it is read.
        for number in range(1, 10):
            other = open_stream(connection)
            other.stream.write(b"to another", end=True)
            await server.until(lambda state: len(state.readers) > number)  # noqa: B023
            await server.readers[number].until(lambda state: state.ended)
        assert len(reader.data) == SMALL.stream_window
        assert writer.written <= SMALL.stream_window + SMALL.write_buffer + BLOCK

        # Consuming data lets the writer continue indefinitely.
        for _ in range(20):
            seen = len(reader.data)
            reader.stream.consumed(seen - reader.done)
            reader.done = seen
            await reader.until(lambda state: len(state.data) > seen)  # noqa: B023
        assert writer.written <= len(reader.data) + SMALL.write_buffer + BLOCK


async def test_reset_releases_the_window_of_unconsumed_data() -> None:
    async with serving(SMALL, StalledReader) as server, calling(SMALL) as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        for number in range(12):
            writer = open_stream(connection)
            writer.stream.write(bytes(SMALL.stream_window))
            await server.until(lambda state: len(state.readers) > number)  # noqa: B023
            reader = server.readers[number]
            await reader.until(lambda state: len(state.data) == SMALL.stream_window)
            if number % 2:
                writer.stream.reset(7)
                await reader.until(lambda state: state.code == 7)
            else:
                reader.stream.reset(8)
                await writer.until(lambda state: state.code == 8)


async def test_streams_over_the_peers_limit_are_queued() -> None:
    few = Settings(streams=4)
    async with serving(few) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        readers = [open_stream(connection) for _ in range(50)]
        for reader in readers:
            reader.stream.write(b"one")
        await server.until(lambda state: len(state.readers) == 4)
        for reader in readers:
            reader.stream.write(b" two", end=True)
        for reader in readers:
            await reader.until(lambda state: state.ended)
            assert reader.data == b"one two"


async def test_graceful_close_lets_open_streams_finish() -> None:
    async with serving(make=RecordingReader) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(connection)
        reader.stream.write(b"a question", end=True)
        await server.until(lambda state: bool(state.readers))
        await server.readers[0].until(lambda state: state.ended)
        async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as tasks:
            tasks.create_task(server.engine.close(grace_seconds=TIMEOUT_SECONDS))
            await asyncio.sleep(0)
            late = open_stream(connection)
            late.stream.write(b"too late", end=True)
            await late.until(lambda state: state.code == REFUSED)
            answer = bytes(500_000)
            server.readers[0].stream.write(answer, end=True)
            await reader.until(lambda state: state.ended)
            assert bytes(reader.data) == answer
            assert "shutting down" in await connection.wait_closed()


async def test_close_aborts_streams_after_the_grace_period() -> None:
    async with serving(make=RecordingReader) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(connection)
        reader.stream.write(b"a question")
        await server.until(lambda state: bool(state.readers))
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await server.engine.close(grace_seconds=0.2)
        await reader.until(lambda state: state.code is not None)
        assert server.readers[0].code is not None


@pytest.mark.parametrize("ends", [False, True])
async def test_write_to_a_reset_stream_is_ignored(ends: bool) -> None:
    async with serving(make=RecordingReader) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(connection)
        reader.stream.write(b"a question")
        await server.until(lambda state: bool(state.readers))
        server.readers[0].stream.reset(3)
        await reader.until(lambda state: state.code == 3)
        assert reader.stream.write(b"more", end=ends)
        connection.close()
        assert reader.stream.write(b"more")
        reader.stream.reset(4)
