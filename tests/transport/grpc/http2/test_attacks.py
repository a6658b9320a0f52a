"""The server disconnects abusive HTTP/2 clients, or limits the resources that they use."""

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


async def block_forever(requests: AsyncIterator[bytes], context: Any) -> None:
    await asyncio.Event().wait()


async def assert_responsive(client: Client) -> None:
    """Assert that the server still answers calls on this connection."""
    assert await client.status(client.call(body=b"still there?")) == 0


async def test_rapid_reset_flood_is_disconnected() -> None:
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
        assert await client.wait_for_disconnect() == ErrorCodes.ENHANCE_YOUR_CALM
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
async def test_flood_of_empty_frames_is_disconnected(frame: Frame) -> None:
    async with serving(block_forever) as (_, path), connected(path) as client:
        client.call(body=None)
        for _ in range(EMPTY_FRAMES_MAX // 100 + 1):
            client.send(*[frame] * 100)
            await client.writer.drain()
        assert await client.wait_for_disconnect() == ErrorCodes.ENHANCE_YOUR_CALM


async def test_continuation_flood_is_disconnected() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.send(HeadersFrame(1, data=b"\x82"), *[ContinuationFrame(1, data=bytes(16_000))] * 5)
        assert await client.wait_for_disconnect() == ErrorCodes.ENHANCE_YOUR_CALM
    async with serving(echo) as (_, path), connected(path) as client:
        client.send(HeadersFrame(1, data=b"\x82"), *[ContinuationFrame(1)] * 100)
        assert await client.wait_for_disconnect() == ErrorCodes.PROTOCOL_ERROR


async def test_hpack_bomb_is_disconnected() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        await assert_responsive(client)
        # HPACK encodes each repetition of the long value in one byte.
        client.call(*[("long", "x" * 3000)] * 30)
        assert await client.wait_for_disconnect() == ErrorCodes.ENHANCE_YOUR_CALM


async def test_oversized_frame_is_rejected_from_its_header() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.writer.write(b"\xff\xff\xff" + bytes(6))
        assert await client.wait_for_disconnect() == ErrorCodes.FRAME_SIZE_ERROR


async def test_exceeding_the_stream_limit_is_disconnected() -> None:
    async with serving(block_forever) as (_, path), connected(path) as client:
        while client.http.remote_settings.max_concurrent_streams != STREAMS_MAX:
            await client.next_event(events.RemoteSettingsChanged)
        for _ in range(STREAMS_MAX):
            client.call()
        client.http.remote_settings[SettingCodes.MAX_CONCURRENT_STREAMS] = 2 * STREAMS_MAX
        client.http.remote_settings.acknowledge()
        client.call()
        assert await client.wait_for_disconnect()


async def test_client_that_reads_no_responses_times_out() -> None:
    """First the flow control window stays closed, then the socket is not read."""
    async with serving(echo, write_seconds=0.2) as (listener, path):
        async with connected(path) as client:
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
            stream = client.call(body=b"an answer that has no room")
            broken = await client.next_event(events.StreamReset, stream=stream)
            assert broken.error_code == ErrorCodes.CANCEL
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 65_535})
            await assert_responsive(client)
        async with connected(path) as client:
            client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 2**31 - 1})
            client.http.increment_flow_control_window(2**30)
            await assert_responsive(client)
            (connection,) = [each for each in listener._connections if each.is_idle]
            stream = client.call(body=None)
            await client.next_event(events.WindowUpdated, stream=stream)
            client.writer.transport.pause_reading()  # type: ignore[attr-defined] # sockets support it
            for _ in range(4 * MIB // 16_000):
                client.http.send_data(stream, frame_message(bytes(15_000)))
            client.send()
            async with asyncio.timeout(60):
                await connection.finished.wait()


async def test_buffered_request_data_is_limited_per_client() -> None:
    async with (
        serving(block_forever, max_caller_memory_bytes=MIB) as (_, path),
        connected(path) as client,
    ):
        streams = [client.call(body=None) for _ in range(30)]
        for stream in streams:
            for _ in range(4):
                client.http.send_data(stream, frame_message(bytes(10_000)))
            client.send()
            await client.writer.drain()
        refused = await client.next_event(events.ResponseReceived)
        assert dict(refused.headers)[b"grpc-status"] == b"%d" % RESOURCE_EXHAUSTED


async def test_client_cannot_grow_the_response_header_table() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.http.update_settings({SettingCodes.HEADER_TABLE_SIZE: 2**20})
        table = client.http.decoder.header_table
        await assert_responsive(client)
        for at in range(20):
            await client.status(client.call(("grpc-encoding", f"{at}"), path=f"/{at}/none"))
        assert len(table.dynamic_entries) < 10


async def test_silent_client_is_disconnected() -> None:
    async with serving(echo, keepalive_seconds=0.2) as (_, path):
        reader, writer = await asyncio.open_unix_connection(path)
        async with asyncio.timeout(60):
            assert await reader.read() is not None
        writer.close()
        async with connected(path) as client:
            # A client that answers pings stays connected.
            for _ in range(3):
                await client.next_event(events.PingReceived)
            await assert_responsive(client)


async def test_idle_connection_is_evicted_at_the_connection_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(listener, "CONNECTIONS_MAX", 3)
    async with (
        serving(block_forever) as (_, path),
        connected(path) as busy,
        connected(path) as idle,
    ):
        busy.call(body=None)
        await busy.next_event(events.SettingsAcknowledged)
        async with connected(path), connected(path):
            assert await idle.wait_for_disconnect() == ErrorCodes.NO_ERROR
            busy.http.ping(b"12345678")
            busy.send()
            await busy.next_event(events.PingAckReceived)


async def test_tokens_are_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG):
        async with serving(echo) as (_, path), connected(path) as client:
            assert await client.status(client.call(("authorization", "Bearer blx_secret"))) == 0
    assert "secret" not in caplog.text


async def test_window_opened_byte_by_byte_does_not_block_other_clients() -> None:
    """CVE-2019-9511, data dribble."""
    async with serving(echo) as (_, path), connected(path) as slow, connected(path) as other:
        slow.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
        stream = slow.call(body=bytes(10_000))
        for _ in range(10_005):
            slow.http.increment_flow_control_window(1, stream)
        slow.send()
        await assert_responsive(other)
        assert await slow.status(stream) == 0


async def test_reset_streams_return_their_data_to_the_connection_window() -> None:
    """Otherwise the connection's flow control window would shrink permanently."""
    async with serving(echo) as (_, path), connected(path) as client:
        for _ in range(20 * MIB // 60_000):
            stream = client.call(body=None)
            for _ in range(4):
                client.http.send_data(stream, bytes(15_000))
            client.http.reset_stream(stream)
            client.send()
            while client.http.outbound_flow_control_window < 60_000:
                await client.next_event(events.WindowUpdated)
        await assert_responsive(client)
