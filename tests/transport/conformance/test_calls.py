"""Calls arrive unchanged on every transport: methods, principals, sizes and concurrency."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from functools import cache

import msgspec
import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmSpec
from blixard.schema.methods import METHODS, Effect, Kind, Method, method
from blixard.services.base.call import Call
from tests.support.samples import sample
from tests.support.transport.scripted_dispatcher import STREAM_ITEMS
from tests.transport.conformance.conftest import MAX_REQUEST_BYTES
from tests.transport.conformance.transports import Environment, OpenTransport

CREATE = method("VmService", "CreateVm")
LIST = method("VmService", "ListVms")
UPLOAD = method("VmImageService", "UploadVmImage")
MIB = 1024 * 1024


async def body_of(*parts: bytes) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


async def no_inputs() -> AsyncIterator[Value]:
    for item in ():
        yield item


async def test_every_method_round_trips(transport: OpenTransport, env: Environment) -> None:
    for row in METHODS:  # one test for all, because setup is slower than a call
        env.clear_records()
        await round_trip(row, transport, env)


async def round_trip(row: Method, transport: OpenTransport, env: Environment) -> None:
    request = sample(row.request)
    if row.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
        inputs = no_inputs() if row.kind is Kind.BIDIRECTIONAL else None
        items = transport.endpoint.stream(row, request, request_id="id-1", inputs=inputs)
        replies = [item async for item in items]
        assert replies == [sample(row.reply, seed) for seed in range(STREAM_ITEMS)]
    else:
        body = body_of(b"x") if row.kind is Kind.UPLOAD else None
        reply = await transport.endpoint.unary(row, request, request_id="id-1", body=body)
        assert reply == sample(row.reply)
    (call,) = env.dispatcher.calls
    assert (call.method, call.request, call.request_id) == (row, request, "id-1")
    assert call.principal == transport.principal
    assert call.deadline is None
    assert [(key, code) for _, key, code in env.observed] == [(row.key, "ok")]


async def test_empty_request_and_reply_round_trip(
    transport: OpenTransport, env: Environment
) -> None:
    async def answer(call: Call) -> Value:
        return r.ListVmsReply()

    env.dispatcher.on_unary(LIST, answer)
    assert await transport.endpoint.unary(LIST, r.ListVmsRequest()) == r.ListVmsReply()
    assert env.dispatcher.calls[0].request == r.ListVmsRequest()
    assert env.dispatcher.calls[0].request_id == ""


@pytest.mark.slow
async def test_concurrent_calls_receive_their_own_replies(
    transport: OpenTransport, env: Environment
) -> None:
    barrier = asyncio.Barrier(200)

    async def answer(call: Call) -> Value:
        # The barrier guarantees that all calls are in flight at the same time.
        await barrier.wait()
        assert isinstance(call.request, r.ListVmsRequest)
        return r.ListVmsReply(vms=(sample(r.Vm, int(call.request.node)),))

    env.dispatcher.on_unary(LIST, answer)
    replies = await asyncio.gather(
        *(transport.endpoint.unary(LIST, r.ListVmsRequest(node=str(at))) for at in range(200))
    )
    assert replies == [r.ListVmsReply(vms=(sample(r.Vm, at),)) for at in range(200)]


@cache
def many_vms() -> r.ListVmsReply:
    return r.ListVmsReply(vms=tuple(sample(r.Vm, at) for at in range(2_500)))


@pytest.mark.slow
async def test_large_reply_arrives_intact(transport: OpenTransport, env: Environment) -> None:
    big = many_vms()
    assert len(msgspec.json.encode(big)) > 8 * MIB

    async def answer(call: Call) -> Value:
        return big

    env.dispatcher.on_unary(LIST, answer)
    assert await transport.endpoint.unary(LIST, r.ListVmsRequest()) == big


async def test_stream_with_many_and_large_items_arrives_intact(
    transport: OpenTransport, env: Environment
) -> None:
    console = method("VmService", "ReadVmConsole")
    chunks = [
        r.ConsoleChunk(data=bytes([at % 256]) * (300_000 if at == 7 else at)) for at in range(500)
    ]

    async def answer(call: Call) -> AsyncIterator[Value]:
        for chunk in chunks:
            yield chunk

    env.dispatcher.on_stream(console, answer)
    assert [c async for c in transport.endpoint.stream(console, r.ReadVmConsoleRequest())] == chunks


async def test_empty_stream_ends_without_items(transport: OpenTransport, env: Environment) -> None:
    console = method("VmService", "ReadVmConsole")

    async def answer(call: Call) -> AsyncIterator[Value]:
        for item in ():
            yield item

    env.dispatcher.on_stream(console, answer)
    assert [c async for c in transport.endpoint.stream(console, r.ReadVmConsoleRequest())] == []


async def test_stream_items_are_not_buffered(transport: OpenTransport, env: Environment) -> None:
    console = method("VmService", "ReadVmConsole")
    seen = asyncio.Event()

    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"first")
        # If the first item were buffered, this wait would never end.
        await seen.wait()
        yield r.ConsoleChunk(data=b"second")

    env.dispatcher.on_stream(console, answer)
    got = []
    async for item in transport.endpoint.stream(console, r.ReadVmConsoleRequest()):
        got.append(item)
        seen.set()
    assert got == [r.ConsoleChunk(data=b"first"), r.ConsoleChunk(data=b"second")]


def _create(length: int) -> Value:
    return r.CreateVmRequest(spec=VmSpec(user_data="x" * length))


async def test_request_under_the_limit_passes(transport: OpenTransport) -> None:
    assert await transport.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES - 1000)) is not None


@pytest.mark.parametrize("excess", [1, MAX_REQUEST_BYTES], ids=["a little", "a lot"])
async def test_request_over_the_limit_is_refused(
    excess: int, transport: OpenTransport, env: Environment
) -> None:
    if not transport.copies_requests:
        # The in-process transport copies nothing, so it has no size limit.
        assert (
            await transport.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES + excess)) is not None
        )
        return
    with pytest.raises(BlixardError, match=str(MAX_REQUEST_BYTES)) as caught:
        await transport.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES + excess))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert env.dispatcher.calls == []
    assert await transport.endpoint.unary(CREATE, _create(10)) is not None


@pytest.mark.slow
async def test_upload_of_64_mib_is_not_held_in_memory(
    transport: OpenTransport, env: Environment
) -> None:
    block, count = bytes(range(256)) * 4096, 64
    received, longest, arrived, produced, max_buffered = hashlib.sha256(), 0, 0, 0, 0

    async def answer(call: Call) -> Value:
        nonlocal longest, arrived, max_buffered
        assert call.body is not None
        async for part in call.body:
            received.update(part)
            longest = max(longest, len(part))
            arrived += len(part)
            max_buffered = max(max_buffered, produced - arrived)
            # The reader is slower than the sender, so an unbounded buffer would fill up.
            await asyncio.sleep(0)
        return r.ImageReply(changed=True)

    env.dispatcher.on_unary(UPLOAD, answer)
    sent = hashlib.sha256()

    async def body() -> AsyncIterator[bytes]:
        nonlocal produced
        for at in range(count):
            part = bytes([at]) + block
            sent.update(part)
            produced += len(part)
            yield part

    reply = await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=body())
    assert reply == r.ImageReply(changed=True)
    assert received.digest() == sent.digest()
    assert longest <= 2 * MIB
    assert arrived == count * (len(block) + 1)
    # Sender and handler share this process, so the difference is the buffered data.
    assert max_buffered <= 16 * MIB


@pytest.mark.slow
async def test_upload_waits_for_a_slow_reader(transport: OpenTransport, env: Environment) -> None:
    release, sent = asyncio.Event(), 0

    async def answer(call: Call) -> Value:
        assert call.body is not None
        await anext(call.body)
        await release.wait()
        total = 0
        async for part in call.body:
            total += len(part)
        return r.ImageReply(changed=True)

    async def body() -> AsyncIterator[bytes]:
        nonlocal sent
        for _ in range(64):
            sent += 1
            yield bytes(MIB)

    async def wait_until_stalled() -> None:
        # The sender stalls once the buffers are full.
        last = -1
        while last != sent:
            last = sent
            for _ in range(20):
                await asyncio.sleep(0.01)

    env.dispatcher.on_unary(UPLOAD, answer)
    async with asyncio.TaskGroup() as tasks:
        upload = tasks.create_task(
            transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=body())
        )
        await wait_until_stalled()
        assert sent <= 16
        release.set()
        assert await upload == r.ImageReply(changed=True)
    assert sent == 64


async def test_empty_upload_delivers_no_data(transport: OpenTransport, env: Environment) -> None:
    got = []

    async def answer(call: Call) -> Value:
        assert call.body is not None
        got.extend([part async for part in call.body])
        return r.ImageReply()

    env.dispatcher.on_unary(UPLOAD, answer)
    assert (
        await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=body_of())
        == r.ImageReply()
    )
    assert got == []


def test_method_table_covers_every_kind_of_call() -> None:
    assert {row.kind for row in METHODS} == set(Kind)
    assert {row.effect for row in METHODS} <= set(Effect)
