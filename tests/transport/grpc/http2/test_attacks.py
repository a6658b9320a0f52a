"""What clients do that want the server to stop: each is cut off, or costs it little."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any

import pytest
from h2 import events
from h2.errors import ErrorCodes
from h2.settings import SettingCodes
from hyperframe.frame import (
    ContinuationFrame,
    DataFrame,
    Frame,
    HeadersFrame,
    PingFrame,
    PriorityFrame,
    RstStreamFrame,
    SettingsFrame,
)

from blixard.transport.grpc import listener
from blixard.transport.grpc.frame_quota import FRAMES_EXCLUSIVE
from blixard.transport.grpc.http2.frame_buffer import EMPTY_FRAMES_MAX
from blixard.transport.grpc.http2.session import STREAMS_MAX
from blixard.transport.grpc.messages import frame_message
from blixard.transport.limits import MIB
from tests.transport.grpc.http2.raw import Client, connected, serving

RESOURCE_EXHAUSTED, UNIMPLEMENTED = 8, 12


async def echo(requests: AsyncIterator[bytes], context: Any) -> None:
    async for request in requests:
        await context.write(request)


async def never(requests: AsyncIterator[bytes], context: Any) -> None:
    await asyncio.Event().wait()


async def is_well(client: Client) -> None:
    """It has answers."""
    assert await client.status(client.call(body=b"still there?")) == 0


async def test_calls_that_are_taken_back_at_once() -> None:
    """CVE-2023-44487, rapid reset."""
    running = most = 0

    async def counted(requests: AsyncIterator[bytes], context: Any) -> None:
        nonlocal running, most
        running += 1
        most = max(most, running)
        try:
            await asyncio.Event().wait()
        finally:
            running -= 1

    async with serving(counted) as (_, path), connected(path) as client:
        block = client.http.encoder.encode(
            [(":path", "/s/m"), ("content-type", "application/grpc")]
        )
        for at in range(EMPTY_FRAMES_MAX + 1):
            opened = HeadersFrame(2 * at + 1, data=block, flags=["END_HEADERS"])
            client.send(opened, RstStreamFrame(2 * at + 1, error_code=ErrorCodes.CANCEL))
            if at % 100 == 0:
                await client.writer.drain()
        assert await client.until_cut_off() == ErrorCodes.ENHANCE_YOUR_CALM
        assert most <= FRAMES_EXCLUSIVE


@pytest.mark.parametrize(
    "frame",
    [
        PingFrame(opaque_data=b"12345678"),
        SettingsFrame(settings={SettingCodes.INITIAL_WINDOW_SIZE: 70_000}),
        PriorityFrame(1, depends_on=0, stream_weight=1),
        DataFrame(1),
    ],
    ids=lambda frame: type(frame).__name__,
)
async def test_frames_that_carry_nothing(frame: Frame) -> None:
    async with serving(never) as (_, path), connected(path) as client:
        client.call(body=None)
        for _ in range(EMPTY_FRAMES_MAX // 100 + 1):
            client.send(*[frame] * 100)
            await client.writer.drain()
        assert await client.until_cut_off() == ErrorCodes.ENHANCE_YOUR_CALM


async def test_headers_without_an_end() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.send(HeadersFrame(1, data=b"\x82"), *[ContinuationFrame(1, data=bytes(16_000))] * 5)
        assert await client.until_cut_off() == ErrorCodes.ENHANCE_YOUR_CALM
    async with serving(echo) as (_, path), connected(path) as client:
        client.send(HeadersFrame(1, data=b"\x82"), *[ContinuationFrame(1)] * 100)
        assert await client.until_cut_off() == ErrorCodes.PROTOCOL_ERROR


async def test_headers_that_unpack_to_much() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        await is_well(client)
        # One long value that is told again by a byte each time.
        client.call(*[("long", "x" * 3000)] * 30)
        assert await client.until_cut_off() == ErrorCodes.ENHANCE_YOUR_CALM


async def test_frames_longer_than_allowed_are_not_waited_for() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.writer.write(b"\xff\xff\xff" + bytes(6))
        assert await client.until_cut_off() == ErrorCodes.FRAME_SIZE_ERROR


async def test_more_calls_than_allowed() -> None:
    async with serving(never) as (_, path), connected(path) as client:
        while client.http.remote_settings.max_concurrent_streams != STREAMS_MAX:
            await client.hear(events.RemoteSettingsChanged)
        for _ in range(STREAMS_MAX):
            client.call()
        client.http.remote_settings[SettingCodes.MAX_CONCURRENT_STREAMS] = 2 * STREAMS_MAX
        client.http.remote_settings.acknowledge()
        client.call()
        assert await client.until_cut_off()


async def test_who_takes_no_answer_is_cut_off() -> None:
    """By a window that stays shut, then by a socket that nobody reads."""
    async with serving(echo, write_seconds=0.2) as (listener, path):
        async with connected(path) as client:
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
            stream = client.call(body=b"an answer that has no room")
            broken = await client.hear(events.StreamReset, stream=stream)
            assert broken.error_code == ErrorCodes.CANCEL
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 65_535})
            await is_well(client)
        async with connected(path) as client:
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 2**31 - 1})
            client.http.increment_flow_control_window(2**30)
            await is_well(client)
            (connection,) = [one for one in listener._connections if one.is_idle]
            stream = client.call(body=None)
            await client.hear(events.WindowUpdated, stream=stream)
            client.writer.transport.pause_reading()  # type: ignore[attr-defined] # it can
            for _ in range(4 * MIB // 16_000):
                client.http.send_data(stream, frame_message(bytes(15_000)))
            client.send()
            async with asyncio.timeout(60):
                await connection.finished.wait()


async def test_what_a_client_has_us_hold_has_a_limit() -> None:
    async with serving(never, max_caller_memory_bytes=MIB) as (_, path), connected(path) as client:
        streams = [client.call(body=None) for _ in range(30)]
        for stream in streams:
            for _ in range(4):
                client.http.send_data(stream, frame_message(bytes(10_000)))
            client.send()
            await client.writer.drain()
        refused = await client.hear(events.ResponseReceived)
        assert dict(refused.headers)[b"grpc-status"] == b"%d" % RESOURCE_EXHAUSTED


async def test_the_table_of_headers_does_not_grow_by_what_a_client_says() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.http.update_settings({SettingCodes.HEADER_TABLE_SIZE: 2**20})
        table = client.http.decoder.header_table
        await is_well(client)
        for at in range(20):
            await client.status(client.call(("grpc-encoding", f"{at}"), path=f"/{at}/none"))
        assert len(table.dynamic_entries) < 10


async def test_who_says_nothing_has_to_go() -> None:
    async with serving(echo, keepalive_seconds=0.2) as (_, path):
        reader, writer = await asyncio.open_unix_connection(path)
        async with asyncio.timeout(60):
            assert await reader.read() is not None
        writer.close()
        async with connected(path) as client:
            # It answers pings, and stays.
            for _ in range(3):
                await client.hear(events.PingReceived)
            await is_well(client)


async def test_there_are_only_so_many_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listener, "CONNECTIONS_MAX", 3)
    async with serving(never) as (_, path), connected(path) as busy, connected(path) as idle:
        busy.call(body=None)
        await busy.hear(events.SettingsAcknowledged)
        async with connected(path), connected(path):
            assert await idle.until_cut_off() == ErrorCodes.NO_ERROR
            busy.http.ping(b"12345678")
            busy.send()
            await busy.hear(events.PingAckReceived)


async def test_tokens_do_not_get_into_the_log(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG):
        async with serving(echo) as (_, path), connected(path) as client:
            assert await client.status(client.call(("authorization", "Bearer blx_secret"))) == 0
    assert "secret" not in caplog.text


async def test_a_window_opened_byte_by_byte() -> None:
    """CVE-2019-9511, data dribble: others have their turn meanwhile."""
    async with serving(echo) as (_, path), connected(path) as slow, connected(path) as other:
        slow.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
        stream = slow.call(body=bytes(10_000))
        for _ in range(10_005):
            slow.http.increment_flow_control_window(1, stream)
        slow.send()
        await is_well(other)
        assert await slow.status(stream) == 0


async def test_calls_taken_back_with_their_data_leave_room_for_others() -> None:
    """Else their bytes would be missing in the connection's window for ever."""
    async with serving(echo) as (_, path), connected(path) as client:
        for _ in range(20 * MIB // 60_000):
            stream = client.call(body=None)
            for _ in range(4):
                client.http.send_data(stream, bytes(15_000))
            client.http.reset_stream(stream)
            client.send()
            while client.http.outbound_flow_control_window < 60_000:
                await client.hear(events.WindowUpdated)
        await is_well(client)
