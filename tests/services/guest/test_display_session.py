"""Display sessions: authorization, errors, and cleanup."""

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
    """A display call with a VNC viewer attached."""

    def __init__(self, node: InProcessNode, *, role: Role = Role.ADMIN) -> None:
        self._sent = asyncio.Queue[Value]()
        first_item = r.DisplayInput(name="web1")
        self.items: Any = node.stream(KEY, first_item, role=role, inputs=self._inputs())
        self.viewer = Viewer(self.read, self.write)

    async def _inputs(self) -> AsyncIterator[Value]:
        while True:
            yield await self._sent.get()

    async def read(self) -> bytes:
        async with asyncio.timeout(SECONDS):
            item = await anext(self.items, None)
        return b"" if item is None else item.data

    async def write(self, data: bytes, **overrides: Any) -> None:
        self._sent.put_nowait(r.DisplayInput(data=data, **overrides))

    async def refusal(self) -> BlixardError:
        """The error that ends the call."""
        with pytest.raises(BlixardError) as caught:
            while await self.read():
                continue
        return caught.value


@pytest.fixture
async def running(node: InProcessNode) -> InProcessNode:
    """A node on which web1 runs and has a screen."""
    await node.apply("web1", image="tiny", graphics=Graphics.VNC, state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    return node


@asynccontextmanager
async def caller(node: InProcessNode, **overrides: Any) -> AsyncIterator[Caller]:
    client = Caller(node, **overrides)
    async with aclosing(client.items):
        yield client


async def test_several_viewers_see_the_screen_at_once(running: InProcessNode) -> None:
    async with caller(running, role=Role.OPERATOR) as client, caller(running) as other:
        for viewer in (client.viewer, other.viewer):
            width, height, name = await viewer.handshake()
            assert name == "web1"
            assert await viewer.read_screen() == 4 * width * height


async def test_viewer_role_cannot_open_the_display(running: InProcessNode) -> None:
    refusal = await Caller(running, role=Role.VIEWER).refusal()
    assert refusal.code is Code.PERMISSION_DENIED


async def test_session_ends_when_the_guest_stops(running: InProcessNode) -> None:
    async with caller(running) as client:
        await client.viewer.handshake()
        await running.apply("web1", state=DesiredState.STOPPED, force=True)
        assert await client.read() == b""
    await running.wait("web1", WaitCondition.STOPPED)
    refusal = await Caller(running).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "name")
    assert "VM web1 is stopped" in refusal.message


async def test_error_for_a_guest_without_a_display_says_how_to_add_one(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    refusal = await Caller(node).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "graphics")
    assert "set graphics=vnc and restart the VM" in refusal.message
    reply = await node.apply("web1", graphics=Graphics.VNC)
    assert reply.reboot_required
    refusal = await Caller(node).refusal()
    assert refusal.message.endswith("without a display: restart the VM")
    await node.apply("web1", state=DesiredState.RESTARTED, force=True)
    await node.wait("web1", WaitCondition.RUNNING)
    async with caller(node) as client:
        await client.viewer.handshake()


async def test_only_the_first_item_may_name_the_vm(running: InProcessNode) -> None:
    async with caller(running) as client:
        assert await client.read() == VERSION
        await client.write(b"x", name="web2")
        refusal = await client.refusal()
    assert (refusal.code, refusal.field) == (Code.INVALID_ARGUMENT, "name")


async def test_failure_to_open_is_passed_on(running: InProcessNode) -> None:
    failure = BlixardError(Code.UNAVAILABLE, "libvirt is away")
    running.fail = lambda operation, uuid: failure if operation == "display" else None
    assert (await Caller(running).refusal()).code is Code.UNAVAILABLE


async def test_node_shutdown_ends_the_session(running: InProcessNode) -> None:
    async with caller(running) as client:
        await client.viewer.handshake()
        running.pipeline.shutdown.stop()
        refusal = await client.refusal()
    assert (refusal.code, refusal.message) == (Code.UNAVAILABLE, "this node is stopping")


async def test_principal_and_byte_counts_are_logged(running: InProcessNode) -> None:
    with structlog.testing.capture_logs() as events:
        async with caller(running, role=Role.OPERATOR) as client:
            await client.viewer.handshake()
    opened, closed = (e for e in events if e["event"].startswith("display "))
    assert (opened["event"], closed["event"]) == ("display opened", "display closed")
    for event in (opened, closed):
        assert (event["vm"], event["principal"]) == ("web1", "token:the-operator (operator)")
    assert closed["written_bytes"] == len(VERSION) + 2
    assert closed["read_bytes"] > closed["written_bytes"]
