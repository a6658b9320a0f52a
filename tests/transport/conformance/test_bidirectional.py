"""Bidirectional calls are the same on every wire: both ways at once, held back, ended, broken."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from blixard.services.base.call import Call
from tests.transport.conformance.conftest import MAX_REQUEST_BYTES
from tests.transport.conformance.test_calls import LIST, nothing
from tests.transport.conformance.test_deadlines import PATIENCE, observed, struck
from tests.transport.conformance.test_errors import same
from tests.transport.conformance.transports import Opened, Setting

CONSOLE = method("VmService", "OpenVmConsole")
REQUEST = r.ConsoleInput(name="web1", force=True, data=b"first")
MIB = 1024 * 1024
PIECE = bytes(range(256)) * 256  # 64 KiB
PIECES = 48 * MIB // len(PIECE)
HELD_MAX = 24 * MIB
"""What both sides and the kernel may hold of one direction while its reader stands still."""


async def echo(call: Call) -> AsyncIterator[Value]:
    """Answers the request and each item with its data."""
    assert isinstance(call.request, r.ConsoleInput)
    assert call.inputs is not None
    yield r.ConsoleChunk(data=call.request.data)
    async for item in call.inputs:
        assert isinstance(item, r.ConsoleInput)
        yield r.ConsoleChunk(data=item.data)


async def silence() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


async def typed(*parts: bytes) -> AsyncIterator[Value]:
    for part in parts:
        yield r.ConsoleInput(data=part)


async def settled(count: list[int]) -> int:
    """The number in `count` once it has not moved for a while."""
    last = -1
    while last != count[0]:
        last = count[0]
        for _ in range(20):
            await asyncio.sleep(0.01)
    return last


async def test_an_echo_comes_back_item_by_item(wire: Opened, setting: Setting) -> None:
    setting.dispatcher.on_stream(CONSOLE, echo)
    answered = asyncio.Queue[bytes]()

    async def conversation() -> AsyncIterator[Value]:
        # Each is sent when the last one's answer has come: nothing may be held back.
        for word in (b"one", b"", b"\x00\xff", PIECE):
            await answered.get()
            yield r.ConsoleInput(data=word)

    got = []
    async with asyncio.timeout(PATIENCE):
        async for item in wire.endpoint.stream(CONSOLE, REQUEST, inputs=conversation()):
            assert isinstance(item, r.ConsoleChunk)
            got.append(item.data)
            answered.put_nowait(item.data)
    assert got == [b"first", b"one", b"", b"\x00\xff", PIECE]
    assert setting.dispatcher.calls[0].request == REQUEST
    await observed(setting, 1)
    assert [(key, code) for _, key, code in setting.observed] == [(CONSOLE.key, "ok")]


async def test_the_request_goes_out_before_there_is_an_item(wire: Opened, setting: Setting) -> None:
    setting.dispatcher.on_stream(CONSOLE, echo)
    async with asyncio.timeout(PATIENCE):
        items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
        assert await anext(items) == r.ConsoleChunk(data=b"first")
        await items.aclose()


async def test_the_end_of_the_items_leaves_the_replies_open(wire: Opened, setting: Setting) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        assert call.inputs is not None
        count = len([item async for item in call.inputs])
        for _ in range(3):
            yield r.ConsoleChunk(data=b"%d" % count)

    setting.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(PATIENCE):
        items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=typed(b"a", b"b"))
        assert [item async for item in items] == [r.ConsoleChunk(data=b"2")] * 3


async def test_the_end_of_the_replies_ends_the_call(wire: Opened, setting: Setting) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"bye")

    setting.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(PATIENCE):
        items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
        assert [item async for item in items] == [r.ConsoleChunk(data=b"bye")]


@pytest.mark.slow
async def test_48_mib_each_way(wire: Opened, setting: Setting) -> None:
    setting.dispatcher.on_stream(CONSOLE, echo)
    sent, came, most = 0, 0, 0

    async def flood() -> AsyncIterator[Value]:
        nonlocal sent
        for _ in range(PIECES):
            sent += len(PIECE)
            yield r.ConsoleInput(data=PIECE)

    async with asyncio.timeout(240):
        async for item in wire.endpoint.stream(CONSOLE, r.ConsoleInput(), inputs=flood()):
            assert isinstance(item, r.ConsoleChunk)
            assert item.data in (b"", PIECE)
            came += len(item.data)
            most = max(most, sent - came)
            await asyncio.sleep(0)
    assert came == sent == PIECES * len(PIECE)
    assert most <= 40 * MIB  # both directions hold some


@pytest.mark.slow
async def test_a_handler_that_does_not_read_holds_the_caller_back(
    wire: Opened, setting: Setting
) -> None:
    go, sent, total = asyncio.Event(), [0], 0

    async def answer(call: Call) -> AsyncIterator[Value]:
        nonlocal total
        assert call.inputs is not None
        yield r.ConsoleChunk(data=b"ready")
        await go.wait()
        async for item in call.inputs:
            assert isinstance(item, r.ConsoleInput)
            total += len(item.data)

    async def flood() -> AsyncIterator[Value]:
        for _ in range(PIECES):
            sent[0] += len(PIECE)
            yield r.ConsoleInput(data=PIECE)

    setting.dispatcher.on_stream(CONSOLE, answer)
    items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=flood())
    async with asyncio.timeout(240), aclosing(items):
        assert await anext(items) == r.ConsoleChunk(data=b"ready")
        rest = asyncio.get_running_loop().create_task(anext(items, None))
        assert await settled(sent) <= HELD_MAX
        go.set()
        assert await rest is None
    assert total == PIECES * len(PIECE)


@pytest.mark.slow
async def test_a_caller_that_does_not_read_holds_the_handler_back(
    wire: Opened, setting: Setting
) -> None:
    made = [0]

    async def answer(call: Call) -> AsyncIterator[Value]:
        for _ in range(PIECES):
            made[0] += len(PIECE)
            yield r.ConsoleChunk(data=PIECE)

    setting.dispatcher.on_stream(CONSOLE, answer)
    items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
    async with asyncio.timeout(240), aclosing(items):
        assert await anext(items) == r.ConsoleChunk(data=PIECE)
        assert await settled(made) <= HELD_MAX
        rest = 0
        async for item in items:
            assert isinstance(item, r.ConsoleChunk)
            rest += len(item.data)
    assert rest == (PIECES - 1) * len(PIECE)


@pytest.mark.parametrize("items_before", [0, 2])
async def test_an_error_arrives_whole(items_before: int, wire: Opened, setting: Setting) -> None:
    error = BlixardError(Code.FAILED_PRECONDITION, "taken ü", field="name", retry_after=1.5)

    async def answer(call: Call) -> AsyncIterator[Value]:
        for _ in range(items_before):
            yield r.ConsoleChunk(data=b"x")
        raise error

    setting.dispatcher.on_stream(CONSOLE, answer)
    got = []
    async with asyncio.timeout(PATIENCE):
        with pytest.raises(BlixardError) as caught:
            async for item in wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence()):
                got.append(item)
    assert same(caught.value, error)
    assert len(got) == items_before
    await observed(setting, 1)
    assert [code for _, _, code in setting.observed] == [error.code.value]


async def test_an_error_arrives_although_the_caller_keeps_sending(
    wire: Opened, setting: Setting
) -> None:
    error = BlixardError(Code.CONFLICT, "taken over")

    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"x")
        raise error

    async def flood() -> AsyncIterator[Value]:
        while True:
            yield r.ConsoleInput(data=PIECE)
            await asyncio.sleep(0)

    setting.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(PATIENCE):
        with pytest.raises(BlixardError) as caught:
            async for _ in wire.endpoint.stream(CONSOLE, REQUEST, inputs=flood()):
                continue
    assert same(caught.value, error)


class Deaf:
    """A handler that answers once and then waits for what never comes."""

    def __init__(self, *, reads: bool) -> None:
        self.ended = asyncio.Event()
        self._reads = reads

    async def __call__(self, call: Call) -> AsyncIterator[Value]:
        assert call.inputs is not None
        try:
            yield r.ConsoleChunk(data=b"first")
            if self._reads:
                async for _ in call.inputs:
                    continue
            await asyncio.Event().wait()
        finally:
            self.ended.set()


class BrokenSource(OSError):
    """Looks like the connection's, and is not."""


async def test_an_error_of_the_items_themselves_comes_back(wire: Opened, setting: Setting) -> None:
    # One that ends with the items could be done before its wire learns that the call is broken off.
    setting.dispatcher.on_stream(CONSOLE, Deaf(reads=True))
    answered = asyncio.Event()

    async def breaks() -> AsyncIterator[Value]:
        yield r.ConsoleInput(data=b"1")
        await answered.wait()
        raise BrokenSource

    async with asyncio.timeout(PATIENCE):
        with pytest.raises(BrokenSource):
            async for _ in wire.endpoint.stream(CONSOLE, REQUEST, inputs=breaks()):
                answered.set()
        await observed(setting, 1)
    assert [code for _, _, code in setting.observed] != ["ok"]


BOTH = pytest.mark.parametrize("reads", [True, False], ids=["reading", "not reading"])


@BOTH
async def test_closing_the_call_ends_the_handler(
    reads: bool, wire: Opened, setting: Setting
) -> None:
    deaf = Deaf(reads=reads)
    setting.dispatcher.on_stream(CONSOLE, deaf)
    items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
    async with asyncio.timeout(PATIENCE):
        assert await anext(items) == r.ConsoleChunk(data=b"first")
        await items.aclose()
        await deaf.ended.wait()
        await observed(setting, 1)
    assert [code for _, _, code in setting.observed] != ["ok"]


@BOTH
async def test_a_cancelled_caller_ends_the_handler(
    reads: bool, wire: Opened, setting: Setting
) -> None:
    deaf, began = Deaf(reads=reads), asyncio.Event()
    setting.dispatcher.on_stream(CONSOLE, deaf)

    async def call() -> None:
        async for _ in wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence()):
            began.set()

    task = asyncio.get_running_loop().create_task(call())
    async with asyncio.timeout(PATIENCE):
        await began.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await deaf.ended.wait()


@BOTH
async def test_a_deadline_ends_both_sides(reads: bool, wire: Opened, setting: Setting) -> None:
    deaf, began = Deaf(reads=reads), asyncio.Event()
    setting.dispatcher.on_stream(CONSOLE, deaf)

    async def call(seconds: float) -> None:
        items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence(), timeout=seconds)
        async for _ in items:
            began.set()

    await struck(call, began.is_set)
    async with asyncio.timeout(PATIENCE):
        await deaf.ended.wait()


async def test_closing_the_server_ends_the_call(wire: Opened, setting: Setting) -> None:
    if wire.close_server is None:
        return
    deaf = Deaf(reads=True)
    setting.dispatcher.on_stream(CONSOLE, deaf)
    items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
    async with asyncio.timeout(PATIENCE):
        await anext(items)
        await wire.close_server(0.1)
        await deaf.ended.wait()
        with pytest.raises(BlixardError) as caught:
            await anext(items)
    assert caught.value.code is Code.UNAVAILABLE


async def test_an_item_over_the_limit_is_refused(wire: Opened, setting: Setting) -> None:
    if not wire.copies_requests:
        return
    setting.dispatcher.on_stream(CONSOLE, echo)
    async with asyncio.timeout(PATIENCE):
        with pytest.raises(BlixardError) as caught:
            async for _ in wire.endpoint.stream(
                CONSOLE, REQUEST, inputs=typed(bytes(2 * MAX_REQUEST_BYTES))
            ):
                continue
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


async def test_items_belong_to_bidirectional_calls_alone(wire: Opened) -> None:
    stream = method("VmService", "ReadVmConsole")
    for row, inputs in ((stream, nothing()), (CONSOLE, None)):
        with pytest.raises(BlixardError) as caught:
            await anext(wire.endpoint.stream(row, row.request(), inputs=inputs))
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "inputs")


async def test_nobody_home(wire: Opened) -> None:
    if wire.absent is None:
        return
    with pytest.raises(BlixardError) as caught:
        await anext(wire.absent.stream(CONSOLE, REQUEST, inputs=silence()))
    assert caught.value.code is Code.UNAVAILABLE


async def test_a_wrong_token_is_refused_before_anything(wire: Opened, setting: Setting) -> None:
    if wire.with_token is None:
        return
    endpoint = wire.with_token("blx_wrong")
    with pytest.raises(BlixardError) as caught:
        await anext(endpoint.stream(CONSOLE, REQUEST, inputs=silence()))
    await endpoint.close()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert setting.dispatcher.calls == []


async def test_other_calls_go_on_beside_it(wire: Opened, setting: Setting) -> None:
    setting.dispatcher.on_stream(CONSOLE, echo)
    items = wire.endpoint.stream(CONSOLE, REQUEST, inputs=silence())
    async with asyncio.timeout(PATIENCE), aclosing(items):
        await anext(items)
        assert await wire.endpoint.unary(LIST, r.ListVmsRequest()) is not None
