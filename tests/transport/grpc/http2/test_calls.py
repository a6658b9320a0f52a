"""The HTTP/2 server works with well-behaved clients, including grpc's own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from h2 import events
from h2.errors import ErrorCodes
from hyperframe.frame import GoAwayFrame, RstStreamFrame

from blixard.transport.grpc.messages import frame_message
from tests.support.tasks import start_task
from tests.transport.grpc.http2.raw import connected, serving

DEADLINE_EXCEEDED = 4
PATH = "/s/m"


async def echo(requests: AsyncIterator[bytes], context: Any) -> None:
    async for request in requests:
        await context.write(request)


class GatedHandler:
    """A handler that replies when `release` is set."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.release = asyncio.Event()
        self.cancelled = asyncio.Event()

    async def __call__(self, requests: AsyncIterator[bytes], context: Any) -> None:
        self.begun.set()
        try:
            await self.release.wait()
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        await context.write(b"held")


async def test_synchronous_grpc_client_can_make_every_kind_of_call() -> None:
    """Requests and replies are larger than any flow control window."""
    long = bytes(3_000_000)

    def invoke(address: str) -> None:
        with grpc.insecure_channel(address) as channel:
            assert channel.unary_unary(PATH)(long) == long
            assert list(channel.unary_stream(PATH)(b"one")) == [b"one"]
            assert channel.stream_unary(PATH)(iter([long])) == long
            sent = [b"", b"x", long, b"y"]
            assert list(channel.stream_stream(PATH)(iter(sent))) == sent

    async with serving(echo) as (_, path):
        await asyncio.to_thread(invoke, f"unix:{path}")


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_compressed_messages_are_limited_by_their_uncompressed_size(
    compression: grpc.Compression,
) -> None:
    async with (
        serving(echo, max_request_bytes=50_000) as (_, path),
        grpc.aio.insecure_channel(f"unix:{path}", compression=compression) as channel,
    ):
        assert await channel.unary_unary(PATH)(b"x" * 50_000) == b"x" * 50_000
        with pytest.raises(grpc.aio.AioRpcError, match="too long") as caught:
            await channel.unary_unary(PATH)(b"x" * 50_001)
        assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_oversized_metadata_fails_only_its_call() -> None:
    async with (
        serving(echo) as (_, path),
        grpc.aio.insecure_channel(f"unix:{path}") as channel,
    ):
        invoke = channel.unary_unary(PATH)
        assert await invoke(b"before") == b"before"
        with pytest.raises(grpc.aio.AioRpcError):
            await invoke(b"", metadata=(("long", "x" * 40_000),))
        assert await invoke(b"after") == b"after"


async def test_server_enforces_the_deadline() -> None:
    handler = GatedHandler()
    async with serving(handler) as (_, path), connected(path) as client:
        assert await client.status(client.call(("grpc-timeout", "50m"))) == DEADLINE_EXCEEDED
        assert handler.cancelled.is_set()


async def test_resetting_a_stream_cancels_its_handler() -> None:
    handler = GatedHandler()
    async with serving(handler) as (_, path), connected(path) as client:
        stream = client.call()
        await handler.begun.wait()
        client.http.reset_stream(stream, ErrorCodes.CANCEL)
        client.send()
        async with asyncio.timeout(60):
            await handler.cancelled.wait()


async def test_graceful_shutdown_lets_calls_finish() -> None:
    handler = GatedHandler()
    async with (
        serving(handler) as (listener, path),
        grpc.aio.insecure_channel(f"unix:{path}") as channel,
    ):
        reply = start_task(_reply(channel))
        await handler.begun.wait()
        async with connected(path) as other:
            closing = start_task(listener.close(60))
            await other.read()  # the GOAWAY frame
            refused = RstStreamFrame(other.call(), error_code=ErrorCodes.REFUSED_STREAM)
            assert refused.serialize() in await other.read()
        handler.release.set()
        assert await reply == b"held"
        await closing


async def _reply(channel: grpc.aio.Channel) -> bytes:
    reply: bytes = await channel.unary_unary(PATH)(b"")
    return reply


async def test_client_receives_pending_replies_after_sending_goaway() -> None:
    """grpc-java sends GOAWAY when its channel is shut down."""
    handler = GatedHandler()
    async with serving(handler) as (_, path), connected(path) as client:
        stream = client.call()
        await handler.begun.wait()
        client.send(GoAwayFrame())
        handler.release.set()
        assert await client.status(stream) == 0
        await client.wait_for_disconnect()


async def test_pings_are_answered_during_a_call() -> None:
    async with serving(GatedHandler()) as (_, path), connected(path) as client:
        client.call(body=None)
        client.http.ping(b"12345678")
        client.send()
        assert (await client.next_event(events.PingAckReceived)).ping_data == b"12345678"


async def test_non_grpc_requests_are_rejected() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.http.send_headers(
            1,
            [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "x")],
            end_stream=True,
        )
        client.send()
        assert (
            dict((await client.next_event(events.ResponseReceived)).headers)[b":status"] == b"415"
        )
    async with serving(echo) as (_, path):
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        async with asyncio.timeout(60):
            assert b"HTTP/1.1" not in await reader.read(100)
        writer.close()


async def test_replies_to_a_batch_of_calls_are_sent_in_one_write() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        for _ in range(10):
            client.call(body=b"x")
        data = await client.read()
        assert data.count(frame_message(b"x")) == 10
