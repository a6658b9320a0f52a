"""Calls that another member carries out: who made them, and what is left when that member dies.

That every kind, error, deadline and size passes is tested with the other wires (conformance).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Method, method
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.grpc.peer.harness import PATIENCE, Net
from tests.transport.grpc.peer.relay import Relay

ANNA = Principal(kind="token", name="änna \n", role=Role.OPERATOR, tenant="t1")
CONSOLE = method("VmService", "ReadVmConsole")
COPY = method("VmService", "CopyToVm")
LIST = method("VmService", "ListVms")


def call(row: Method, request: Value, **more: object) -> Call:
    return Call(method=row, request=request, principal=ANNA, transport="http", **more)  # type: ignore[arg-type]


async def test_the_caller_is_whom_the_member_names() -> None:
    net, there = Net(), ScriptedDispatcher()
    async with net.node(1) as one, net.node(2) as two:
        with pytest.raises(BlixardError, match="does not serve yet") as caught:
            await one.wire.forwarder.unary(2, call(LIST, r.ListVmsRequest()))
        assert caught.value.retry_after is not None
        two.wire.serve(there)
        await one.wire.forwarder.unary(
            2, call(LIST, r.ListVmsRequest(), caller="awx job 7", request_id="id-1", address="::1")
        )
    (come,) = there.calls
    assert (come.principal, come.entry_node, come.transport) == (ANNA, "n1", "peer")
    assert (come.caller, come.request_id, come.deadline) == ("awx job 7", "id-1", None)
    assert come.address == "::1"


async def test_a_member_that_dies_in_mid_stream() -> None:
    net, there = Net(), ScriptedDispatcher()

    async def follow(_: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"login:")
        await asyncio.Event().wait()

    there.on_stream(CONSOLE, follow)
    async with net.node(1) as one:
        async with net.node(2) as two:
            two.wire.serve(there)
            items = one.wire.forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web")))
            assert await anext(items) == r.ConsoleChunk(data=b"login:")
        async with asyncio.timeout(PATIENCE):
            with pytest.raises(BlixardError) as caught:
                await anext(items)
    assert caught.value.code is Code.UNAVAILABLE


async def test_a_member_that_dies_in_mid_upload() -> None:
    net, there = Net(), ScriptedDispatcher()
    reached = asyncio.Event()

    async def take(taken: Call) -> Value:
        assert taken.body is not None
        await anext(taken.body)
        reached.set()
        async for _ in taken.body:
            continue
        raise AssertionError("the body never ends")

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield bytes(100_000)

    there.on_unary(COPY, take)
    async with net.node(1) as one:
        async with net.node(2) as two:
            two.wire.serve(there)
            upload = call(COPY, r.CopyToVmRequest(name="web", path="/x"), body=endless())
            task = start_task(one.wire.forwarder.unary(2, upload))
            async with asyncio.timeout(PATIENCE):
                await reached.wait()
        async with asyncio.timeout(PATIENCE):
            with pytest.raises(BlixardError) as caught:
                await task
    assert caught.value.code is Code.UNAVAILABLE


async def test_a_member_that_is_removed_during_the_first_write_is_told_so() -> None:
    net, there = Net(), ScriptedDispatcher()
    async with net.node(1) as one, net.node(2) as two:

        async def removing(_: Call) -> AsyncIterator[Value]:
            net.removed = {1}
            await two.wire.forget(1)
            yield r.ConsoleChunk(data=b"login:")
            await asyncio.Event().wait()

        there.on_stream(CONSOLE, removing)
        two.wire.serve(there)
        items = one.wire.forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web")))
        async with asyncio.timeout(PATIENCE):
            with pytest.raises(BlixardError, match="no member of this cluster any more"):
                async for _ in items:
                    pass


async def test_calls_of_a_removed_member_end_at_once() -> None:
    net, there = Net(), ScriptedDispatcher()
    ended = asyncio.Event()

    async def stuck(_: Call) -> AsyncIterator[Value]:
        try:
            yield r.ConsoleChunk(data=b"login:")
            await asyncio.Event().wait()
        finally:
            ended.set()

    there.on_stream(CONSOLE, stuck)
    async with net.node(1) as one, net.node(2) as two:
        two.wire.serve(there)
        items = one.wire.forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web")))
        await anext(items)
        net.removed = {1}
        await two.wire.forget(1)
        async with asyncio.timeout(PATIENCE):
            await ended.wait()
            with pytest.raises(BlixardError, match="no member of this cluster any more") as caught:
                await anext(items)
        assert caught.value.code is Code.PERMISSION_DENIED
        with pytest.raises(BlixardError, match="no member of this cluster"):
            await one.wire.forwarder.unary(2, call(LIST, r.ListVmsRequest()))


@pytest.mark.parametrize("streams", [False, True])
async def test_a_call_that_waits_at_the_old_address_of_a_member_fails(streams: bool) -> None:
    """It is not cancelled: a loop that made it would end without a word."""
    net = Net()
    async with net.node(1) as one, net.node(2), Relay(net.ports[2]) as old:
        net.via[2] = old.port
        old.cut()
        forwarder = one.wire.forwarder
        task = start_task(
            anext(forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web"))))
            if streams
            else forwarder.unary(2, call(LIST, r.ListVmsRequest()))
        )
        await old.called.wait()
        one.wire.record_address(2, f"127.0.0.1:{net.ports[2]}")
        await asyncio.wait({task}, timeout=PATIENCE)
    error = task.exception()
    assert isinstance(error, BlixardError)
    assert error.code is Code.UNAVAILABLE
