"""What goes in comes out: every method, the caller, the request id, sizes, crowds."""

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
from tests.transport.conformance.transports import Opened, Setting

CREATE = method("VmService", "CreateVm")
LIST = method("VmService", "ListVms")
UPLOAD = method("VmImageService", "UploadVmImage")
MIB = 1024 * 1024


async def pieces(*parts: bytes) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


async def nothing() -> AsyncIterator[Value]:
    for none in ():
        yield none


async def test_every_method_round_trips(wire: Opened, setting: Setting) -> None:
    for row in METHODS:  # on one wire: to open it takes longer than a call
        setting.forget()
        await round_trip(row, wire, setting)


async def round_trip(row: Method, wire: Opened, setting: Setting) -> None:
    asked = sample(row.request)
    if row.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
        inputs = nothing() if row.kind is Kind.BIDIRECTIONAL else None
        items = wire.endpoint.stream(row, asked, request_id="id-1", inputs=inputs)
        replies = [item async for item in items]
        assert replies == [sample(row.reply, seed) for seed in range(STREAM_ITEMS)]
    else:
        body = pieces(b"x") if row.kind is Kind.UPLOAD else None
        reply = await wire.endpoint.unary(row, asked, request_id="id-1", body=body)
        assert reply == sample(row.reply)
    (call,) = setting.dispatcher.calls
    assert (call.method, call.request, call.request_id) == (row, asked, "id-1")
    assert call.principal == wire.principal
    assert call.deadline is None
    assert [(key, code) for _, key, code in setting.observed] == [(row.key, "ok")]


async def test_empty_values_come_back_empty(wire: Opened, setting: Setting) -> None:
    async def answer(call: Call) -> Value:
        return r.ListVmsReply()

    setting.dispatcher.on_unary(LIST, answer)
    assert await wire.endpoint.unary(LIST, r.ListVmsRequest()) == r.ListVmsReply()
    assert setting.dispatcher.calls[0].request == r.ListVmsRequest()
    assert setting.dispatcher.calls[0].request_id == ""


@pytest.mark.slow
async def test_200_calls_at_once_do_not_mix(wire: Opened, setting: Setting) -> None:
    everybody = asyncio.Barrier(200)

    async def answer(call: Call) -> Value:
        # Nobody is answered before all have come: so they are under way together.
        await everybody.wait()
        assert isinstance(call.request, r.ListVmsRequest)
        return r.ListVmsReply(vms=(sample(r.Vm, int(call.request.node)),))

    setting.dispatcher.on_unary(LIST, answer)
    replies = await asyncio.gather(
        *(wire.endpoint.unary(LIST, r.ListVmsRequest(node=str(at))) for at in range(200))
    )
    assert replies == [r.ListVmsReply(vms=(sample(r.Vm, at),)) for at in range(200)]


@cache
def many_vms() -> r.ListVmsReply:
    return r.ListVmsReply(vms=tuple(sample(r.Vm, at) for at in range(10_000)))


@pytest.mark.slow
async def test_big_reply(wire: Opened, setting: Setting) -> None:
    big = many_vms()
    assert len(msgspec.json.encode(big)) > 8 * MIB

    async def answer(call: Call) -> Value:
        return big

    setting.dispatcher.on_unary(LIST, answer)
    assert await wire.endpoint.unary(LIST, r.ListVmsRequest()) == big


async def test_long_stream_items_and_many_of_them(wire: Opened, setting: Setting) -> None:
    console = method("VmService", "ReadVmConsole")
    chunks = [
        r.ConsoleChunk(data=bytes([at % 256]) * (300_000 if at == 7 else at)) for at in range(500)
    ]

    async def answer(call: Call) -> AsyncIterator[Value]:
        for chunk in chunks:
            yield chunk

    setting.dispatcher.on_stream(console, answer)
    assert [c async for c in wire.endpoint.stream(console, r.ReadVmConsoleRequest())] == chunks


async def test_empty_stream(wire: Opened, setting: Setting) -> None:
    console = method("VmService", "ReadVmConsole")

    async def answer(call: Call) -> AsyncIterator[Value]:
        for nothing in ():
            yield nothing

    setting.dispatcher.on_stream(console, answer)
    assert [c async for c in wire.endpoint.stream(console, r.ReadVmConsoleRequest())] == []


async def test_stream_items_arrive_one_by_one(wire: Opened, setting: Setting) -> None:
    console = method("VmService", "ReadVmConsole")
    seen = asyncio.Event()

    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"first")
        # Were the first item held back, this would wait for ever.
        await seen.wait()
        yield r.ConsoleChunk(data=b"second")

    setting.dispatcher.on_stream(console, answer)
    got = []
    async for item in wire.endpoint.stream(console, r.ReadVmConsoleRequest()):
        got.append(item)
        seen.set()
    assert got == [r.ConsoleChunk(data=b"first"), r.ConsoleChunk(data=b"second")]


def _create(length: int) -> Value:
    return r.CreateVmRequest(spec=VmSpec(user_data="x" * length))


async def test_request_under_the_limit_passes(wire: Opened) -> None:
    assert await wire.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES - 1000)) is not None


@pytest.mark.parametrize("excess", [1, MAX_REQUEST_BYTES], ids=["a little", "a lot"])
async def test_request_over_the_limit_is_refused(
    excess: int, wire: Opened, setting: Setting
) -> None:
    if not wire.copies_requests:
        # Nothing is copied, so nothing needs a limit; and the same request must then pass.
        assert await wire.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES + excess)) is not None
        return
    with pytest.raises(BlixardError, match=str(MAX_REQUEST_BYTES)) as caught:
        await wire.endpoint.unary(CREATE, _create(MAX_REQUEST_BYTES + excess))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert setting.dispatcher.calls == []
    assert await wire.endpoint.unary(CREATE, _create(10)) is not None


@pytest.mark.slow
async def test_upload_of_64_mib_is_not_held_in_memory(wire: Opened, setting: Setting) -> None:
    block, count = bytes(range(256)) * 4096, 64
    received, longest, arrived, produced, most_between = hashlib.sha256(), 0, 0, 0, 0

    async def answer(call: Call) -> Value:
        nonlocal longest, arrived, most_between
        assert call.body is not None
        async for part in call.body:
            received.update(part)
            longest = max(longest, len(part))
            arrived += len(part)
            most_between = max(most_between, produced - arrived)
            # A reader slower than the sender, so that whoever buffers buffers everything.
            await asyncio.sleep(0)
        return r.ImageReply(changed=True)

    setting.dispatcher.on_unary(UPLOAD, answer)
    sent = hashlib.sha256()

    async def body() -> AsyncIterator[bytes]:
        nonlocal produced
        for at in range(count):
            part = bytes([at]) + block
            sent.update(part)
            produced += len(part)
            yield part

    reply = await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=body())
    assert reply == r.ImageReply(changed=True)
    assert received.digest() == sent.digest()
    assert longest <= 2 * MIB
    assert arrived == count * (len(block) + 1)
    # Sender and handler share this process: what is between them is what is held in memory.
    assert most_between <= 16 * MIB


@pytest.mark.slow
async def test_upload_waits_for_a_slow_reader(wire: Opened, setting: Setting) -> None:
    go, sent = asyncio.Event(), 0

    async def answer(call: Call) -> Value:
        assert call.body is not None
        await anext(call.body)
        await go.wait()
        total = 0
        async for part in call.body:
            total += len(part)
        return r.ImageReply(changed=True)

    async def body() -> AsyncIterator[bytes]:
        nonlocal sent
        for _ in range(64):
            sent += 1
            yield bytes(MIB)

    async def settle() -> None:
        # The sender stands still once the buffers between are full.
        last = -1
        while last != sent:
            last = sent
            for _ in range(20):
                await asyncio.sleep(0.01)

    setting.dispatcher.on_unary(UPLOAD, answer)
    async with asyncio.TaskGroup() as tasks:
        upload = tasks.create_task(
            wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=body())
        )
        await settle()
        assert sent <= 16
        go.set()
        assert await upload == r.ImageReply(changed=True)
    assert sent == 64


async def test_empty_upload(wire: Opened, setting: Setting) -> None:
    got = []

    async def answer(call: Call) -> Value:
        assert call.body is not None
        got.extend([part async for part in call.body])
        return r.ImageReply()

    setting.dispatcher.on_unary(UPLOAD, answer)
    assert (
        await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=pieces()) == r.ImageReply()
    )
    assert got == []


def test_the_table_has_every_kind_and_effect() -> None:
    assert {row.kind for row in METHODS} == set(Kind)
    assert {row.effect for row in METHODS} <= set(Effect)
