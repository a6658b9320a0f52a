"""Typing on a console through the whole node: who has it, who takes it, what is left of it."""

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


class Typist:
    """A caller's side: what it types, and what it saw."""

    def __init__(self, node: InProcessNode, *, role: Role = Role.ADMIN, **request: Any) -> None:
        self._typed = asyncio.Queue[Value | None]()
        asked = r.ConsoleInput(**({"name": "web1"} | request))
        self.items: Any = node.stream(KEY, asked, role=role, inputs=self._inputs())

    async def _inputs(self) -> AsyncIterator[Value]:
        while (item := await self._typed.get()) is not None:
            yield item

    def type(self, data: bytes, **more: Any) -> None:
        self._typed.put_nowait(r.ConsoleInput(data=data, **more))

    def say_no_more(self) -> None:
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
async def on(node: InProcessNode) -> InProcessNode:
    """A node on which web1 runs."""
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    return node


@asynccontextmanager
async def typist(node: InProcessNode, **more: Any) -> AsyncIterator[Typist]:
    """One whose session is open."""
    one = Typist(node, **more)
    async with aclosing(one.items):
        one.type(b"echo hello\r")
        await one.until(b"\r\nhello\r\n")
        yield one


async def test_a_conversation_is_in_the_log_as_well(on: InProcessNode) -> None:
    async with typist(on, data=b"echo first\r") as one:
        one.say_no_more()  # and yet the guest is heard
    chunks = on.stream("VmService/ReadVmConsole", r.ReadVmConsoleRequest(name="web1"))
    log = b"".join([chunk.data async for chunk in chunks])
    assert b"\r\nfirst\r\n" in log
    assert b"\r\nhello\r\n" in log


async def test_the_second_is_told_who_has_it(on: InProcessNode) -> None:
    async with typist(on, role=Role.OPERATOR) as first:
        refusal = await Typist(on).refusal()
        assert refusal.code is Code.FAILED_PRECONDITION
        assert "token:the-operator (operator) has the console of web1" in refusal.message
        first.type(b"echo still\r")
        await first.until(b"\r\nstill\r\n")
    async with typist(on):
        pass


async def test_force_takes_it_over_and_says_who_did(on: InProcessNode) -> None:
    async with typist(on, role=Role.OPERATOR) as first, typist(on, force=True) as second:
        refusal = await first.refusal()
        assert refusal.code is Code.CONFLICT
        assert "token:the-admin (admin) took the console of web1 over" in refusal.message
        second.type(b"echo mine\r")
        await second.until(b"\r\nmine\r\n")
        # The one that gave way must not have freed the console in passing.
        assert (await Typist(on).refusal()).code is Code.FAILED_PRECONDITION


async def test_the_end_of_the_guest_ends_the_session(on: InProcessNode) -> None:
    async with typist(on) as one:
        await on.apply("web1", state=DesiredState.STOPPED, force=True)
        async with asyncio.timeout(SECONDS):
            assert [item async for item in one.items] == []
    await on.wait("web1", WaitCondition.STOPPED)
    refusal = await Typist(on).refusal()
    assert (refusal.code, refusal.field) == (Code.FAILED_PRECONDITION, "name")
    assert "VM web1 is stopped" in refusal.message


async def test_a_later_item_carries_data_alone(on: InProcessNode) -> None:
    async with typist(on) as one:
        one.type(b"x", name="web2")
        refusal = await one.refusal()
    assert (refusal.code, refusal.field) == (Code.INVALID_ARGUMENT, "name")
    async with typist(on):
        pass


async def test_a_console_that_does_not_open_is_free_again(on: InProcessNode) -> None:
    away = BlixardError(Code.UNAVAILABLE, "libvirt is away")
    on.fail = lambda operation, uuid: away if operation == "console" else None
    assert (await Typist(on).refusal()).code is Code.UNAVAILABLE
    on.fail = lambda operation, uuid: None
    async with typist(on):
        pass


async def test_a_cancelled_caller_frees_the_console(on: InProcessNode) -> None:
    one = Typist(on)
    waiting = asyncio.get_running_loop().create_task(one.until(b"never"))
    await on.wait_called("console")
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)
    async with typist(on):
        pass


async def test_who_and_how_much_is_in_the_daemons_log(on: InProcessNode) -> None:
    with structlog.testing.capture_logs() as events:
        async with typist(on, role=Role.OPERATOR):
            pass
    opened, closed = (e for e in events if e["event"].startswith("console "))
    assert (opened["event"], closed["event"]) == ("console opened", "console closed")
    for event in (opened, closed):
        assert (event["vm"], event["principal"]) == ("web1", "token:the-operator (operator)")
    assert closed["written_bytes"] == len(b"echo hello\r")
    assert closed["read_bytes"] > closed["written_bytes"]
