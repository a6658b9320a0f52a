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
from tests.transport.conformance.transports import Environment, OpenTransport

TIMEOUT_SECONDS = 60.0


class BlockingHandlers:
    """Handlers that never finish, and that signal when they start and when they are cancelled."""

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
            # A lost caller can first appear as a broken body. The handler ends either way.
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


async def stalled_body() -> AsyncIterator[bytes]:
    yield b"first"
    await asyncio.Event().wait()


async def call_unary(transport: OpenTransport, timeout: float | None = None) -> None:
    await transport.endpoint.unary(LIST, r.ListVmsRequest(), timeout=timeout)


async def call_upload(transport: OpenTransport, timeout: float | None = None) -> None:
    await transport.endpoint.unary(
        UPLOAD, r.UploadVmImageRequest(), timeout=timeout, body=stalled_body()
    )


async def call_stream(transport: OpenTransport, timeout: float | None = None) -> None:
    async for _ in transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest(), timeout=timeout):
        continue


KINDS = pytest.mark.parametrize("caller", [call_unary, call_upload, call_stream])


@KINDS
async def test_cancelled_caller_cancels_the_handler(
    caller, transport: OpenTransport, env: Environment
) -> None:
    handlers = BlockingHandlers(env.dispatcher)
    task = asyncio.get_running_loop().create_task(caller(transport))
    await asyncio.wait_for(handlers.started.wait(), TIMEOUT_SECONDS)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await asyncio.wait_for(handlers.cancelled.wait(), TIMEOUT_SECONDS)
    await wait_for_observed(env, 1)
    assert [code for _, _, code in env.observed] != ["ok"]


@KINDS
async def test_deadline_ends_call_and_handler(
    caller, transport: OpenTransport, env: Environment
) -> None:
    handlers = BlockingHandlers(env.dispatcher)
    await expect_deadline(
        lambda seconds: caller(transport, timeout=seconds), handlers.started.is_set
    )
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await handlers.cancelled.wait()
    assert all(call.deadline is not None for call in env.dispatcher.calls)


async def expect_deadline(
    call: Callable[[float], Awaitable[None]], began: Callable[[], bool]
) -> None:
    """Make a call whose deadline expires after its handler has started.

    On a busy host a short deadline can expire too early, so longer ones are tried in turn.
    """
    for seconds in (0.3, 3.0, 30.0):
        async with asyncio.timeout(seconds + TIMEOUT_SECONDS):
            with pytest.raises(BlixardError) as caught:
                await call(seconds)
        assert caught.value.code is Code.DEADLINE_EXCEEDED
        if began():
            return
    pytest.fail("the handler never began")


async def test_handler_receives_the_deadline(transport: OpenTransport, env: Environment) -> None:
    remaining = []

    async def answer(call: Call) -> Value:
        assert call.deadline is not None
        remaining.append(call.deadline - asyncio.get_running_loop().time())
        return r.ListVmsReply()

    env.dispatcher.on_unary(LIST, answer)
    await transport.endpoint.unary(LIST, r.ListVmsRequest(), timeout=1000)
    assert 900 < remaining[0] <= 1020  # gRPC rounds the timeout up to three digits


async def test_closing_a_stream_early_ends_its_handler(
    transport: OpenTransport, env: Environment
) -> None:
    handlers = BlockingHandlers(env.dispatcher)
    items = transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest())
    assert await anext(items) == r.ConsoleChunk(data=b"first")
    await items.aclose()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await wait_for_observed(env, 1)
        # In process, the handler stops at its yield, before it blocks. For a forwarded call, the
        # remote handler is cancelled later than the call on the entry node.
        if handlers.started.is_set():
            await handlers.cancelled.wait()
    assert [code for _, _, code in env.observed] == ["cancelled"]


async def test_deadline_does_not_cancel_the_consumers_own_code(
    transport: OpenTransport, env: Environment
) -> None:
    async def answer(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        await asyncio.Event().wait()

    env.dispatcher.on_stream(CONSOLE, answer)
    with pytest.raises(BlixardError) as caught:
        async for _ in transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest(), timeout=0.2):
            # The deadline expires in the consumer's own code, which must not be cancelled.
            await asyncio.sleep(0.4)
    assert caught.value.code is Code.DEADLINE_EXCEEDED


@KINDS
async def test_closing_the_server_cancels_calls_after_the_grace_period(
    caller, transport: OpenTransport, env: Environment
) -> None:
    if transport.close_server is None:
        return
    handlers = BlockingHandlers(env.dispatcher)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        task = asyncio.get_running_loop().create_task(caller(transport))
        await handlers.started.wait()
        await transport.close_server(0.1)
        await handlers.cancelled.wait()
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE


async def test_closing_the_server_lets_a_call_finish(
    transport: OpenTransport, env: Environment
) -> None:
    if transport.close_server is None:
        return
    started, release = asyncio.Event(), asyncio.Event()

    async def answer(call: Call) -> Value:
        started.set()
        await release.wait()
        return r.ListVmsReply()

    env.dispatcher.on_unary(LIST, answer)
    async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as tasks:
        call = tasks.create_task(transport.endpoint.unary(LIST, r.ListVmsRequest()))
        await started.wait()
        closing = tasks.create_task(transport.close_server(TIMEOUT_SECONDS))
        await asyncio.sleep(0)
        release.set()
        assert await call == r.ListVmsReply()
        await closing


async def wait_for_observed(env: Environment, count: int) -> None:
    """Wait until the server has recorded `count` calls."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while len(env.observed) < count:
            await asyncio.sleep(0.005)
