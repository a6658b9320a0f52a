"""Deadlines and cancellation reach the handler, whatever the kind of call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.services.base.call import Call
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.conformance.test_calls import LIST, UPLOAD
from tests.transport.conformance.test_errors import CONSOLE
from tests.transport.conformance.transports import Opened, Setting

PATIENCE = 60.0


class Stuck:
    """Scripts that never finish, and say when they start and when they are cancelled."""

    def __init__(self, dispatcher: ScriptedDispatcher) -> None:
        self.started = asyncio.Event()
        self.cancelled = asyncio.Event()
        dispatcher.on_unary(LIST, self.unary)
        dispatcher.on_unary(UPLOAD, self.upload)
        dispatcher.on_stream(CONSOLE, self.stream)

    async def unary(self, call: Call) -> Value:
        self.started.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        raise AssertionError("the event was never set")

    async def upload(self, call: Call) -> Value:
        assert call.body is not None
        await anext(call.body)
        self.started.set()
        try:
            async for _ in call.body:
                continue
        except BaseException:
            # A lost caller may show as a broken body first: either way the handler ends.
            self.cancelled.set()
            raise
        raise AssertionError("the body never ends")

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"first")
        self.started.set()
        try:
            await asyncio.Event().wait()
        except (asyncio.CancelledError, GeneratorExit):
            self.cancelled.set()
            raise


async def trickle() -> AsyncIterator[bytes]:
    yield b"first"
    await asyncio.Event().wait()


async def call_unary(wire: Opened, timeout: float | None = None) -> None:
    await wire.endpoint.unary(LIST, r.ListVmsRequest(), timeout=timeout)


async def call_upload(wire: Opened, timeout: float | None = None) -> None:
    await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), timeout=timeout, body=trickle())


async def call_stream(wire: Opened, timeout: float | None = None) -> None:
    async for _ in wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest(), timeout=timeout):
        continue


KINDS = pytest.mark.parametrize("caller", [call_unary, call_upload, call_stream])


@KINDS
async def test_cancelled_caller_cancels_the_handler(caller, wire: Opened, setting: Setting) -> None:
    stuck = Stuck(setting.dispatcher)
    task = asyncio.get_running_loop().create_task(caller(wire))
    await asyncio.wait_for(stuck.started.wait(), PATIENCE)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await asyncio.wait_for(stuck.cancelled.wait(), PATIENCE)
    await observed(setting, 1)
    assert [code for _, _, code in setting.observed] != ["ok"]


@KINDS
async def test_deadline_ends_call_and_handler(caller, wire: Opened, setting: Setting) -> None:
    stuck = Stuck(setting.dispatcher)
    await struck(lambda seconds: caller(wire, timeout=seconds), stuck.started.is_set)
    async with asyncio.timeout(PATIENCE):
        await stuck.cancelled.wait()
    assert all(call.deadline is not None for call in setting.dispatcher.calls)


async def struck(call: Callable[[float], Awaitable[None]], began: Callable[[], bool]) -> None:
    """Make a call with a deadline that strikes once its handler has begun: a busy machine may
    take longer to get there than the deadline allows, so they are tried in turn.
    """
    for seconds in (0.3, 3.0, 30.0):
        async with asyncio.timeout(seconds + PATIENCE):
            with pytest.raises(BlixardError) as caught:
                await call(seconds)
        assert caught.value.code is Code.DEADLINE_EXCEEDED
        if began():
            return
    pytest.fail("the handler never began")


async def test_handler_sees_how_long_it_may_take(wire: Opened, setting: Setting) -> None:
    left = []

    async def answer(call: Call) -> Value:
        assert call.deadline is not None
        left.append(call.deadline - asyncio.get_running_loop().time())
        return r.ListVmsReply()

    setting.dispatcher.on_unary(LIST, answer)
    await wire.endpoint.unary(LIST, r.ListVmsRequest(), timeout=1000)
    assert 900 < left[0] <= 1020  # gRPC sends three digits of it, rounded up


async def test_closing_a_stream_early_ends_its_handler(wire: Opened, setting: Setting) -> None:
    stuck = Stuck(setting.dispatcher)
    items = wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest())
    assert await anext(items) == r.ConsoleChunk(data=b"first")
    await items.aclose()
    async with asyncio.timeout(PATIENCE):
        await observed(setting, 1)
        # In process the handler stops where it was: at its yield, before it got stuck. On another
        # node it hears of the end later than who was asked.
        if stuck.started.is_set():
            await stuck.cancelled.wait()
    assert [code for _, _, code in setting.observed] == ["cancelled"]


async def test_a_slow_consumer_is_not_struck_by_the_deadline(
    wire: Opened, setting: Setting
) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        await asyncio.Event().wait()

    setting.dispatcher.on_stream(CONSOLE, answer)
    with pytest.raises(BlixardError) as caught:
        async for _ in wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest(), timeout=0.2):
            # Passes the deadline in the consumer's own code, which must not be cancelled.
            await asyncio.sleep(0.4)
    assert caught.value.code is Code.DEADLINE_EXCEEDED


@KINDS
async def test_closing_the_server_cancels_what_does_not_finish(
    caller, wire: Opened, setting: Setting
) -> None:
    if wire.close_server is None:
        return
    stuck = Stuck(setting.dispatcher)
    async with asyncio.timeout(PATIENCE):
        task = asyncio.get_running_loop().create_task(caller(wire))
        await stuck.started.wait()
        await wire.close_server(0.1)
        await stuck.cancelled.wait()
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE


async def test_closing_the_server_lets_a_call_finish(wire: Opened, setting: Setting) -> None:
    if wire.close_server is None:
        return
    started, go = asyncio.Event(), asyncio.Event()

    async def answer(call: Call) -> Value:
        started.set()
        await go.wait()
        return r.ListVmsReply()

    setting.dispatcher.on_unary(LIST, answer)
    async with asyncio.timeout(PATIENCE), asyncio.TaskGroup() as tasks:
        call = tasks.create_task(wire.endpoint.unary(LIST, r.ListVmsRequest()))
        await started.wait()
        closing = tasks.create_task(wire.close_server(PATIENCE))
        await asyncio.sleep(0)
        go.set()
        assert await call == r.ListVmsReply()
        await closing


async def observed(setting: Setting, count: int) -> None:
    """Until the server side has counted `count` calls."""
    async with asyncio.timeout(PATIENCE):
        while len(setting.observed) < count:
            await asyncio.sleep(0.005)
