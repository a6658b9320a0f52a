"""Bidirectional calls behave the same on every transport: duplex, backpressure and errors."""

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
from tests.transport.conformance.test_calls import LIST, no_inputs
from tests.transport.conformance.test_deadlines import (
    TIMEOUT_SECONDS,
    expect_deadline,
    wait_for_observed,
)
from tests.transport.conformance.test_errors import is_same_error
from tests.transport.conformance.transports import Environment, OpenTransport

CONSOLE = method("VmService", "OpenVmConsole")
REQUEST = r.ConsoleInput(name="web1", force=True, data=b"first")
MIB = 1024 * 1024
CHUNK = bytes(range(256)) * 256  # 64 KiB
CHUNK_COUNT = 48 * MIB // len(CHUNK)
BUFFERED_MAX = 24 * MIB
"""The most that both sides and the kernel may buffer in one direction while its reader stalls."""


async def echo(call: Call) -> AsyncIterator[Value]:
    """Reply to the request and to each input item with the same data."""
    assert isinstance(call.request, r.ConsoleInput)
    assert call.inputs is not None
    yield r.ConsoleChunk(data=call.request.data)
    async for item in call.inputs:
        assert isinstance(item, r.ConsoleInput)
        yield r.ConsoleChunk(data=item.data)


async def idle_inputs() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


async def console_inputs(*parts: bytes) -> AsyncIterator[Value]:
    for part in parts:
        yield r.ConsoleInput(data=part)


async def stable_value(count: list[int]) -> int:
    """Return the value in `count` once it has stopped changing."""
    last = -1
    while last != count[0]:
        last = count[0]
        for _ in range(20):
            await asyncio.sleep(0.01)
    return last


async def test_each_input_is_echoed_before_the_next_is_sent(
    transport: OpenTransport, env: Environment
) -> None:
    env.dispatcher.on_stream(CONSOLE, echo)
    answered = asyncio.Queue[bytes]()

    async def conversation() -> AsyncIterator[Value]:
        # Each item waits for the previous reply, so any buffering would deadlock.
        for data in (b"one", b"", b"\x00\xff", CHUNK):
            await answered.get()
            yield r.ConsoleInput(data=data)

    got = []
    async with asyncio.timeout(TIMEOUT_SECONDS):
        async for item in transport.endpoint.stream(CONSOLE, REQUEST, inputs=conversation()):
            assert isinstance(item, r.ConsoleChunk)
            got.append(item.data)
            answered.put_nowait(item.data)
    assert got == [b"first", b"one", b"", b"\x00\xff", CHUNK]
    assert env.dispatcher.calls[0].request == REQUEST
    await wait_for_observed(env, 1)
    assert [(key, code) for _, key, code in env.observed] == [(CONSOLE.key, "ok")]


async def test_request_is_sent_before_the_first_input(
    transport: OpenTransport, env: Environment
) -> None:
    env.dispatcher.on_stream(CONSOLE, echo)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
        assert await anext(items) == r.ConsoleChunk(data=b"first")
        await items.aclose()


async def test_replies_continue_after_the_inputs_end(
    transport: OpenTransport, env: Environment
) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        assert call.inputs is not None
        count = len([item async for item in call.inputs])
        for _ in range(3):
            yield r.ConsoleChunk(data=b"%d" % count)

    env.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=console_inputs(b"a", b"b"))
        assert [item async for item in items] == [r.ConsoleChunk(data=b"2")] * 3


async def test_call_ends_when_the_replies_end(transport: OpenTransport, env: Environment) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"bye")

    env.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
        assert [item async for item in items] == [r.ConsoleChunk(data=b"bye")]


@pytest.mark.slow
async def test_streaming_48_mib_each_way_uses_bounded_buffers(
    transport: OpenTransport, env: Environment
) -> None:
    env.dispatcher.on_stream(CONSOLE, echo)
    sent, received, max_in_flight = 0, 0, 0

    async def flood() -> AsyncIterator[Value]:
        nonlocal sent
        for _ in range(CHUNK_COUNT):
            sent += len(CHUNK)
            yield r.ConsoleInput(data=CHUNK)

    async with asyncio.timeout(240):
        async for item in transport.endpoint.stream(CONSOLE, r.ConsoleInput(), inputs=flood()):
            assert isinstance(item, r.ConsoleChunk)
            assert item.data in (b"", CHUNK)
            received += len(item.data)
            max_in_flight = max(max_in_flight, sent - received)
            await asyncio.sleep(0)
    assert received == sent == CHUNK_COUNT * len(CHUNK)
    assert max_in_flight <= 40 * MIB  # both directions buffer some data


@pytest.mark.slow
async def test_stalled_handler_applies_backpressure_to_the_caller(
    transport: OpenTransport, env: Environment
) -> None:
    release, sent, total = asyncio.Event(), [0], 0

    async def answer(call: Call) -> AsyncIterator[Value]:
        nonlocal total
        assert call.inputs is not None
        yield r.ConsoleChunk(data=b"ready")
        await release.wait()
        async for item in call.inputs:
            assert isinstance(item, r.ConsoleInput)
            total += len(item.data)

    async def flood() -> AsyncIterator[Value]:
        for _ in range(CHUNK_COUNT):
            sent[0] += len(CHUNK)
            yield r.ConsoleInput(data=CHUNK)

    env.dispatcher.on_stream(CONSOLE, answer)
    items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=flood())
    async with asyncio.timeout(240), aclosing(items):
        assert await anext(items) == r.ConsoleChunk(data=b"ready")
        rest = asyncio.get_running_loop().create_task(anext(items, None))
        assert await stable_value(sent) <= BUFFERED_MAX
        release.set()
        assert await rest is None
    assert total == CHUNK_COUNT * len(CHUNK)


@pytest.mark.slow
async def test_stalled_caller_applies_backpressure_to_the_handler(
    transport: OpenTransport, env: Environment
) -> None:
    produced = [0]

    async def answer(call: Call) -> AsyncIterator[Value]:
        for _ in range(CHUNK_COUNT):
            produced[0] += len(CHUNK)
            yield r.ConsoleChunk(data=CHUNK)

    env.dispatcher.on_stream(CONSOLE, answer)
    items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
    async with asyncio.timeout(240), aclosing(items):
        assert await anext(items) == r.ConsoleChunk(data=CHUNK)
        assert await stable_value(produced) <= BUFFERED_MAX
        rest = 0
        async for item in items:
            assert isinstance(item, r.ConsoleChunk)
            rest += len(item.data)
    assert rest == (CHUNK_COUNT - 1) * len(CHUNK)


@pytest.mark.parametrize("items_before", [0, 2])
async def test_error_keeps_all_its_details(
    items_before: int, transport: OpenTransport, env: Environment
) -> None:
    error = BlixardError(Code.FAILED_PRECONDITION, "taken ü", field="name", retry_after=1.5)

    async def answer(call: Call) -> AsyncIterator[Value]:
        for _ in range(items_before):
            yield r.ConsoleChunk(data=b"x")
        raise error

    env.dispatcher.on_stream(CONSOLE, answer)
    got = []
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BlixardError) as caught:
            async for item in transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs()):
                got.append(item)
    assert is_same_error(caught.value, error)
    assert len(got) == items_before
    await wait_for_observed(env, 1)
    assert [code for _, _, code in env.observed] == [error.code.value]


async def test_an_error_arrives_although_the_caller_keeps_sending(
    transport: OpenTransport, env: Environment
) -> None:
    error = BlixardError(Code.CONFLICT, "taken over")

    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"x")
        raise error

    async def flood() -> AsyncIterator[Value]:
        while True:
            yield r.ConsoleInput(data=CHUNK)
            await asyncio.sleep(0)

    env.dispatcher.on_stream(CONSOLE, answer)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BlixardError) as caught:
            async for _ in transport.endpoint.stream(CONSOLE, REQUEST, inputs=flood()):
                continue
    assert is_same_error(caught.value, error)


class BlockingHandler:
    """A handler that replies once and then blocks forever."""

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
    """An error of the input source that could be mistaken for a connection error."""


async def test_error_of_the_input_source_is_raised_to_the_caller(
    transport: OpenTransport, env: Environment
) -> None:
    # A handler that ends with its inputs could finish before the transport reports the abort.
    env.dispatcher.on_stream(CONSOLE, BlockingHandler(reads=True))
    answered = asyncio.Event()

    async def failing_inputs() -> AsyncIterator[Value]:
        yield r.ConsoleInput(data=b"1")
        await answered.wait()
        raise BrokenSource

    async with asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BrokenSource):
            async for _ in transport.endpoint.stream(CONSOLE, REQUEST, inputs=failing_inputs()):
                answered.set()
        await wait_for_observed(env, 1)
    assert [code for _, _, code in env.observed] != ["ok"]


WITH_AND_WITHOUT_READING = pytest.mark.parametrize(
    "reads", [True, False], ids=["reading", "not reading"]
)


@WITH_AND_WITHOUT_READING
async def test_closing_the_call_ends_the_handler(
    reads: bool, transport: OpenTransport, env: Environment
) -> None:
    handler = BlockingHandler(reads=reads)
    env.dispatcher.on_stream(CONSOLE, handler)
    items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
    async with asyncio.timeout(TIMEOUT_SECONDS):
        assert await anext(items) == r.ConsoleChunk(data=b"first")
        await items.aclose()
        await handler.ended.wait()
        await wait_for_observed(env, 1)
    assert [code for _, _, code in env.observed] != ["ok"]


@WITH_AND_WITHOUT_READING
async def test_a_cancelled_caller_ends_the_handler(
    reads: bool, transport: OpenTransport, env: Environment
) -> None:
    handler, began = BlockingHandler(reads=reads), asyncio.Event()
    env.dispatcher.on_stream(CONSOLE, handler)

    async def call() -> None:
        async for _ in transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs()):
            began.set()

    task = asyncio.get_running_loop().create_task(call())
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await began.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await handler.ended.wait()


@WITH_AND_WITHOUT_READING
async def test_a_deadline_ends_both_sides(
    reads: bool, transport: OpenTransport, env: Environment
) -> None:
    handler, began = BlockingHandler(reads=reads), asyncio.Event()
    env.dispatcher.on_stream(CONSOLE, handler)

    async def call(seconds: float) -> None:
        items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs(), timeout=seconds)
        async for _ in items:
            began.set()

    await expect_deadline(call, began.is_set)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await handler.ended.wait()


async def test_closing_the_server_ends_the_call(transport: OpenTransport, env: Environment) -> None:
    if transport.close_server is None:
        return
    handler = BlockingHandler(reads=True)
    env.dispatcher.on_stream(CONSOLE, handler)
    items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await anext(items)
        await transport.close_server(0.1)
        await handler.ended.wait()
        with pytest.raises(BlixardError) as caught:
            await anext(items)
    assert caught.value.code is Code.UNAVAILABLE


async def test_input_over_the_size_limit_is_rejected(
    transport: OpenTransport, env: Environment
) -> None:
    if not transport.copies_requests:
        return
    env.dispatcher.on_stream(CONSOLE, echo)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BlixardError) as caught:
            async for _ in transport.endpoint.stream(
                CONSOLE, REQUEST, inputs=console_inputs(bytes(2 * MAX_REQUEST_BYTES))
            ):
                continue
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


async def test_inputs_are_required_for_bidirectional_calls_and_rejected_for_others(
    transport: OpenTransport,
) -> None:
    stream = method("VmService", "ReadVmConsole")
    for row, inputs in ((stream, no_inputs()), (CONSOLE, None)):
        with pytest.raises(BlixardError) as caught:
            await anext(transport.endpoint.stream(row, row.request(), inputs=inputs))
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "inputs")


async def test_absent_server_is_unavailable(transport: OpenTransport) -> None:
    if transport.absent is None:
        return
    with pytest.raises(BlixardError) as caught:
        await anext(transport.absent.stream(CONSOLE, REQUEST, inputs=idle_inputs()))
    assert caught.value.code is Code.UNAVAILABLE


async def test_wrong_token_is_rejected_before_dispatch(
    transport: OpenTransport, env: Environment
) -> None:
    if transport.with_token is None:
        return
    endpoint = transport.with_token("blx_wrong")
    with pytest.raises(BlixardError) as caught:
        await anext(endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs()))
    await endpoint.close()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert env.dispatcher.calls == []


async def test_open_stream_does_not_block_other_calls(
    transport: OpenTransport, env: Environment
) -> None:
    env.dispatcher.on_stream(CONSOLE, echo)
    items = transport.endpoint.stream(CONSOLE, REQUEST, inputs=idle_inputs())
    async with asyncio.timeout(TIMEOUT_SECONDS), aclosing(items):
        await anext(items)
        assert await transport.endpoint.unary(LIST, r.ListVmsRequest()) is not None
