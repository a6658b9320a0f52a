"""A guest's screen through the whole node: who may look, who is told off, what is left of it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

import pytest
import structlog

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, Graphics, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.rfb import VERSION, Viewer

KEY = "VmService/OpenVmDisplay"
SECONDS = 60


class Caller:
    """One call, with a viewer on it."""

    def __init__(self, node: InProcessNode, *, role: Role = Role.ADMIN) -> None:
        self._sent = asyncio.Queue[Value]()
        asked = r.DisplayInput(name="web1")
        self.items: Any = node.stream(KEY, asked, role=role, inputs=self._inputs())
        self.viewer = Viewer(self.read, self.write)

    async def _inputs(self) -> AsyncIterator[Value]:
        while True:
            yield await self._sent.get()

    async def read(self) -> bytes:
        async with asyncio.timeout(SECONDS):
            item = await anext(self.items, None)
        return b"" if item is None else item.data

    async def write(self, data: bytes, **more: Any) -> None:
        self._sent.put_nowait(r.DisplayInput(data=data, **more))

    async def refusal(self) -> BlixardError:
        """The error that ends the call."""
        with pytest.raises(BlixardError) as caught:
            while await self.read():
                continue
        return caught.value


@pytest.fixture
async def on(node: InProcessNode) -> InProcessNode:
    """A node on which web1 runs and has a screen."""
    await node.apply("web1", image="tiny", graphics=Graphics.VNC, state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    return node


@asynccontextmanager
async def caller(node: InProcessNode, **more: Any) -> AsyncIterator[Caller]:
    one = Caller(node, **more)
    async with aclosing(one.items):
        yield one


async def test_viewers_see_the_screen_side_by_side(on: InProcessNode) -> None:
    async with caller(on, role=Role.OPERATOR) as one, caller(on) as other:
        for viewer in (one.viewer, other.viewer):
            width, height, name = await viewer.handshake()
            assert name == "web1"
            assert await viewer.read_screen() == 4 * width * height


async def test_a_viewers_role_is_asked(on: InProcessNode) -> None:
    refusal = await Caller(on, role=Role.VIEWER).refusal()
    assert refusal.code is Code.PERMISSION_DENIED


async def test_the_end_of_the_guest_ends_it(on: InProcessNode) -> None:
    async with caller(on) as one:
        await one.viewer.handshake()
        await on.apply("web1", state=DesiredState.STOPPED, force=True)
        assert await one.read() == b""
    await on.wait("web1", WaitCondition.STOPPED)
    refusal = await Caller(on).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "name")
    assert "VM web1 is stopped" in refusal.message


async def test_a_guest_without_a_screen_is_told_how_to_get_one(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    refusal = await Caller(node).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "graphics")
    assert "give it graphics=vnc and restart it" in refusal.message
    reply = await node.apply("web1", graphics=Graphics.VNC)
    assert reply.reboot_required
    refusal = await Caller(node).refusal()
    assert refusal.message.endswith("without a display: restart it")
    await node.apply("web1", state=DesiredState.RESTARTED, force=True)
    await node.wait("web1", WaitCondition.RUNNING)
    async with caller(node) as one:
        await one.viewer.handshake()


async def test_a_later_item_carries_data_alone(on: InProcessNode) -> None:
    async with caller(on) as one:
        assert await one.read() == VERSION
        await one.write(b"x", name="web2")
        refusal = await one.refusal()
    assert (refusal.code, refusal.field) == (Code.INVALID_ARGUMENT, "name")


async def test_a_failure_to_open_is_passed_on(on: InProcessNode) -> None:
    away = BlixardError(Code.UNAVAILABLE, "libvirt is away")
    on.fail = lambda operation, uuid: away if operation == "display" else None
    assert (await Caller(on).refusal()).code is Code.UNAVAILABLE


async def test_a_node_that_stops_ends_it(on: InProcessNode) -> None:
    async with caller(on) as one:
        await one.viewer.handshake()
        on.pipeline.shutdown.stop()
        refusal = await one.refusal()
    assert (refusal.code, refusal.message) == (Code.UNAVAILABLE, "this node is stopping")


async def test_who_looked_and_how_much_is_in_the_daemons_log(on: InProcessNode) -> None:
    with structlog.testing.capture_logs() as events:
        async with caller(on, role=Role.OPERATOR) as one:
            await one.viewer.handshake()
    opened, closed = (e for e in events if e["event"].startswith("display "))
    assert (opened["event"], closed["event"]) == ("display opened", "display closed")
    for event in (opened, closed):
        assert (event["vm"], event["principal"]) == ("web1", "token:the-operator (operator)")
    assert closed["written_bytes"] == len(VERSION) + 2
    assert closed["read_bytes"] > closed["written_bytes"]
