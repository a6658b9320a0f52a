"""Forwarded calls keep their principal, and fail cleanly when the remote member dies.

The conformance tests cover call kinds, errors, deadlines and sizes.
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
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net
from tests.transport.grpc.peer.relay import Relay

ANNA = Principal(kind="token", name="änna \n", role=Role.OPERATOR, tenants=("t1",))
CONSOLE = method("VmService", "ReadVmConsole")
COPY = method("VmService", "CopyToVm")
LIST = method("VmService", "ListVms")


def call(row: Method, request: Value, **more: object) -> Call:
    return Call(method=row, request=request, principal=ANNA, transport="http", **more)  # type: ignore[arg-type]


async def test_forwarded_call_keeps_its_principal_and_metadata() -> None:
    net, remote = Net(), ScriptedDispatcher()
    async with net.node(1) as node1, net.node(2) as node2:
        with pytest.raises(BlixardError, match="is not serving requests yet") as caught:
            await node1.wire.forwarder.unary(2, call(LIST, r.ListVmsRequest()))
        assert caught.value.retry_after is not None
        node2.wire.serve(remote)
        await node1.wire.forwarder.unary(
            2, call(LIST, r.ListVmsRequest(), caller="awx job 7", request_id="id-1", address="::1")
        )
    (forwarded,) = remote.calls
    assert (forwarded.principal, forwarded.entry_node, forwarded.transport) == (ANNA, "n1", "peer")
    assert (forwarded.caller, forwarded.request_id, forwarded.deadline) == (
        "awx job 7",
        "id-1",
        None,
    )
    assert forwarded.address == "::1"


async def test_caller_without_an_address_does_not_get_the_address_of_its_node() -> None:
    net, remote = Net(), ScriptedDispatcher()
    async with net.node(1) as node1, net.node(2) as node2:
        node2.wire.serve(remote)
        await node1.wire.forwarder.unary(2, call(LIST, r.ListVmsRequest()))
    assert [forwarded.address for forwarded in remote.calls] == [""]


async def test_stream_is_unavailable_when_the_remote_member_dies() -> None:
    net, remote = Net(), ScriptedDispatcher()

    async def follow(_: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"login:")
        await asyncio.Event().wait()

    remote.on_stream(CONSOLE, follow)
    async with net.node(1) as node1:
        async with net.node(2) as node2:
            node2.wire.serve(remote)
            items = node1.wire.forwarder.stream(
                2, call(CONSOLE, r.ReadVmConsoleRequest(name="web"))
            )
            assert await anext(items) == r.ConsoleChunk(data=b"login:")
        async with asyncio.timeout(TIMEOUT_SECONDS):
            with pytest.raises(BlixardError) as caught:
                await anext(items)
    assert caught.value.code is Code.UNAVAILABLE


async def test_upload_is_unavailable_when_the_remote_member_dies() -> None:
    net, remote = Net(), ScriptedDispatcher()
    reached = asyncio.Event()

    async def receive(received: Call) -> Value:
        assert received.body is not None
        await anext(received.body)
        reached.set()
        async for _ in received.body:
            continue
        raise AssertionError("the body never ends")

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield bytes(100_000)

    remote.on_unary(COPY, receive)
    async with net.node(1) as node1:
        async with net.node(2) as node2:
            node2.wire.serve(remote)
            upload = call(COPY, r.CopyToVmRequest(name="web", path="/x"), body=endless())
            task = start_task(node1.wire.forwarder.unary(2, upload))
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await reached.wait()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            with pytest.raises(BlixardError) as caught:
                await task
    assert caught.value.code is Code.UNAVAILABLE


async def test_member_removed_during_the_first_write_gets_an_error() -> None:
    net, remote = Net(), ScriptedDispatcher()
    async with net.node(1) as node1, net.node(2) as node2:

        async def removing(_: Call) -> AsyncIterator[Value]:
            net.removed = {1}
            await node2.wire.forget(1)
            yield r.ConsoleChunk(data=b"login:")
            await asyncio.Event().wait()

        remote.on_stream(CONSOLE, removing)
        node2.wire.serve(remote)
        items = node1.wire.forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web")))
        async with asyncio.timeout(TIMEOUT_SECONDS):
            with pytest.raises(BlixardError, match="is no longer a member of this cluster"):
                async for _ in items:
                    pass


async def test_calls_of_a_removed_member_end_immediately() -> None:
    net, remote = Net(), ScriptedDispatcher()
    ended = asyncio.Event()

    async def stuck(_: Call) -> AsyncIterator[Value]:
        try:
            yield r.ConsoleChunk(data=b"login:")
            await asyncio.Event().wait()
        finally:
            ended.set()

    remote.on_stream(CONSOLE, stuck)
    async with net.node(1) as node1, net.node(2) as node2:
        node2.wire.serve(remote)
        items = node1.wire.forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web")))
        await anext(items)
        net.removed = {1}
        await node2.wire.forget(1)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await ended.wait()
            with pytest.raises(
                BlixardError, match="is no longer a member of this cluster"
            ) as caught:
                await anext(items)
        assert caught.value.code is Code.PERMISSION_DENIED
        with pytest.raises(BlixardError, match=r"(not|no longer) a member of this cluster"):
            await node1.wire.forwarder.unary(2, call(LIST, r.ListVmsRequest()))


@pytest.mark.parametrize("streams", [False, True])
async def test_pending_call_fails_when_the_member_changes_its_address(streams: bool) -> None:
    """The call must raise an error: cancelling it would silently end the calling control loop."""
    net = Net()
    async with net.node(1) as node1, net.node(2), Relay(net.ports[2]) as old:
        net.via[2] = old.port
        old.cut()
        forwarder = node1.wire.forwarder
        task = start_task(
            anext(forwarder.stream(2, call(CONSOLE, r.ReadVmConsoleRequest(name="web"))))
            if streams
            else forwarder.unary(2, call(LIST, r.ListVmsRequest()))
        )
        await old.called.wait()
        node1.wire.record_address(2, f"127.0.0.1:{net.ports[2]}")
        await asyncio.wait({task}, timeout=TIMEOUT_SECONDS)
    error = task.exception()
    assert isinstance(error, BlixardError)
    assert error.code is Code.UNAVAILABLE
