"""What the server owes to clients that keep the rules: grpc's own, and others."""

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


class Held:
    """Answers when it is let go."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.go = asyncio.Event()
        self.cancelled = asyncio.Event()

    async def __call__(self, requests: AsyncIterator[bytes], context: Any) -> None:
        self.begun.set()
        try:
            await self.go.wait()
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        await context.write(b"held")


async def test_grpcs_client_with_threads() -> None:
    """All four kinds of calls; requests and replies longer than any window."""
    long = bytes(3_000_000)

    def ask(address: str) -> None:
        with grpc.insecure_channel(address) as channel:
            assert channel.unary_unary(PATH)(long) == long
            assert list(channel.unary_stream(PATH)(b"one")) == [b"one"]
            assert channel.stream_unary(PATH)(iter([long])) == long
            sent = [b"", b"x", long, b"y"]
            assert list(channel.stream_stream(PATH)(iter(sent))) == sent

    async with serving(echo) as (_, path):
        await asyncio.to_thread(ask, f"unix:{path}")


@pytest.mark.parametrize("packing", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_packed_messages(packing: grpc.Compression) -> None:
    async with (
        serving(echo, max_request_bytes=50_000) as (_, path),
        grpc.aio.insecure_channel(f"unix:{path}", compression=packing) as channel,
    ):
        assert await channel.unary_unary(PATH)(b"x" * 50_000) == b"x" * 50_000
        with pytest.raises(grpc.aio.AioRpcError, match="too long") as caught:
            await channel.unary_unary(PATH)(b"x" * 50_001)
        assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_metadata_that_is_too_long_costs_the_call_alone() -> None:
    async with (
        serving(echo) as (_, path),
        grpc.aio.insecure_channel(f"unix:{path}") as channel,
    ):
        ask = channel.unary_unary(PATH)
        assert await ask(b"before") == b"before"
        with pytest.raises(grpc.aio.AioRpcError):
            await ask(b"", metadata=(("long", "x" * 40_000),))
        assert await ask(b"after") == b"after"


async def test_a_calls_time_ends_at_the_server_too() -> None:
    held = Held()
    async with serving(held) as (_, path), connected(path) as client:
        assert await client.status(client.call(("grpc-timeout", "50m"))) == DEADLINE_EXCEEDED
        assert held.cancelled.is_set()


async def test_a_call_that_is_given_up_ends_its_handler() -> None:
    held = Held()
    async with serving(held) as (_, path), connected(path) as client:
        stream = client.call()
        await held.begun.wait()
        client.http.reset_stream(stream, ErrorCodes.CANCEL)
        client.send()
        async with asyncio.timeout(60):
            await held.cancelled.wait()


async def test_a_server_that_stops_lets_calls_finish() -> None:
    held = Held()
    async with (
        serving(held) as (listener, path),
        grpc.aio.insecure_channel(f"unix:{path}") as channel,
    ):
        reply = start_task(_reply(channel))
        await held.begun.wait()
        async with connected(path) as other:
            closing = start_task(listener.close(60))
            await other.read()  # that it leaves
            refused = RstStreamFrame(other.call(), error_code=ErrorCodes.REFUSED_STREAM)
            assert refused.serialize() in await other.read()
        held.go.set()
        assert await reply == b"held"
        await closing


async def _reply(channel: grpc.aio.Channel) -> bytes:
    reply: bytes = await channel.unary_unary(PATH)(b"")
    return reply


async def test_a_client_that_takes_leave_still_gets_its_answers() -> None:
    """As Java's does when its channel is shut down."""
    held = Held()
    async with serving(held) as (_, path), connected(path) as client:
        stream = client.call()
        await held.begun.wait()
        client.send(GoAwayFrame())
        held.go.set()
        assert await client.status(stream) == 0
        await client.until_cut_off()


async def test_pings_are_answered_amid_a_call() -> None:
    async with serving(Held()) as (_, path), connected(path) as client:
        client.call(body=None)
        client.http.ping(b"12345678")
        client.send()
        assert (await client.hear(events.PingAckReceived)).ping_data == b"12345678"


async def test_what_is_not_grpc_is_told_so() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        client.http.send_headers(
            1,
            [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "x")],
            end_stream=True,
        )
        client.send()
        assert dict((await client.hear(events.ResponseReceived)).headers)[b":status"] == b"415"
    async with serving(echo) as (_, path):
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        async with asyncio.timeout(60):
            assert b"HTTP/1.1" not in await reader.read(100)
        writer.close()


async def test_calls_that_came_together_leave_together() -> None:
    async with serving(echo) as (_, path), connected(path) as client:
        for _ in range(10):
            client.call(body=b"x")
        data = await client.read()
        assert data.count(frame_message(b"x")) == 10
