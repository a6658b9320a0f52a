"""Interactive console sessions: exclusive access, takeover, and cleanup."""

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
from blixard.model.vm import DesiredState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

KEY = "VmService/OpenVmConsole"
SECONDS = 60


class ConsoleClient:
    """The caller's side of a console session."""

    def __init__(self, node: InProcessNode, *, role: Role = Role.ADMIN, **request: Any) -> None:
        self._typed = asyncio.Queue[Value | None]()
        first_item = r.ConsoleInput(**({"name": "web1"} | request))
        self.items: Any = node.stream(KEY, first_item, role=role, inputs=self._inputs())

    async def _inputs(self) -> AsyncIterator[Value]:
        while (item := await self._typed.get()) is not None:
            yield item

    def type(self, data: bytes, **overrides: Any) -> None:
        self._typed.put_nowait(r.ConsoleInput(data=data, **overrides))

    def close_input(self) -> None:
        self._typed.put_nowait(None)

    async def until(self, wanted: bytes) -> None:
        seen = b""
        async with asyncio.timeout(SECONDS):
            while wanted not in seen:
                seen += (await anext(self.items)).data

    async def refusal(self) -> BlixardError:
        """The error that ends the call."""
        async with asyncio.timeout(SECONDS):
            with pytest.raises(BlixardError) as caught:
                async for _ in self.items:
                    continue
        return caught.value


@pytest.fixture
async def running(node: InProcessNode) -> InProcessNode:
    """A node on which web1 runs."""
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    return node


@asynccontextmanager
async def open_console(node: InProcessNode, **overrides: Any) -> AsyncIterator[ConsoleClient]:
    """Yield a client whose session is open."""
    client = ConsoleClient(node, **overrides)
    async with aclosing(client.items):
        client.type(b"echo hello\r")
        await client.until(b"\r\nhello\r\n")
        yield client


async def test_session_output_is_also_in_the_console_log(running: InProcessNode) -> None:
    async with open_console(running, data=b"echo first\r") as client:
        client.close_input()  # the guest's output continues
    chunks = running.stream("VmService/ReadVmConsole", r.ReadVmConsoleRequest(name="web1"))
    log = b"".join([chunk.data async for chunk in chunks])
    assert b"\r\nfirst\r\n" in log
    assert b"\r\nhello\r\n" in log


async def test_second_caller_is_told_who_has_the_console(running: InProcessNode) -> None:
    async with open_console(running, role=Role.OPERATOR) as first:
        refusal = await ConsoleClient(running).refusal()
        assert refusal.code is Code.FAILED_PRECONDITION
        assert "token:the-operator (operator) has the console of web1" in refusal.message
        first.type(b"echo still\r")
        await first.until(b"\r\nstill\r\n")
    async with open_console(running):
        pass


async def test_force_takes_over_the_console_and_names_the_new_user(running: InProcessNode) -> None:
    async with (
        open_console(running, role=Role.OPERATOR) as first,
        open_console(running, force=True) as second,
    ):
        refusal = await first.refusal()
        assert refusal.code is Code.CONFLICT
        assert "token:the-admin (admin) took over the console of web1" in refusal.message
        second.type(b"echo mine\r")
        await second.until(b"\r\nmine\r\n")
        # The end of the first session must not have released the console.
        assert (await ConsoleClient(running).refusal()).code is Code.FAILED_PRECONDITION


async def test_session_ends_when_the_guest_stops(running: InProcessNode) -> None:
    async with open_console(running) as client:
        await running.apply("web1", state=DesiredState.STOPPED, force=True)
        async with asyncio.timeout(SECONDS):
            assert [item async for item in client.items] == []
    await running.wait("web1", WaitCondition.STOPPED)
    refusal = await ConsoleClient(running).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "name")
    assert "VM web1 is stopped" in refusal.message


async def test_only_the_first_item_may_name_the_vm(running: InProcessNode) -> None:
    async with open_console(running) as client:
        client.type(b"x", name="web2")
        refusal = await client.refusal()
    assert (refusal.code, refusal.field) == (Code.INVALID_ARGUMENT, "name")
    async with open_console(running):
        pass


async def test_console_is_released_if_it_fails_to_open(running: InProcessNode) -> None:
    failure = BlixardError(Code.UNAVAILABLE, "libvirt is away")
    running.fail = lambda operation, uuid: failure if operation == "console" else None
    assert (await ConsoleClient(running).refusal()).code is Code.UNAVAILABLE
    running.fail = lambda operation, uuid: None
    async with open_console(running):
        pass


async def test_cancelled_caller_frees_the_console(running: InProcessNode) -> None:
    client = ConsoleClient(running)
    waiting = asyncio.get_running_loop().create_task(client.until(b"never"))
    await running.wait_called("console")
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)
    async with open_console(running):
        pass


async def test_principal_and_byte_counts_are_logged(running: InProcessNode) -> None:
    with structlog.testing.capture_logs() as events:
        async with open_console(running, role=Role.OPERATOR):
            pass
    opened, closed = (e for e in events if e["event"].startswith("console "))
    assert (opened["event"], closed["event"]) == ("console opened", "console closed")
    for event in (opened, closed):
        assert (event["vm"], event["principal"]) == ("web1", "token:the-operator (operator)")
    assert closed["written_bytes"] == len(b"echo hello\r")
    assert closed["read_bytes"] > closed["written_bytes"]
