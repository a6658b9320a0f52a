"""Agents follow a member over the wire, and ask it up to where they may read."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress

import pytest

from blixard.model.errors import BlixardError
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import PATIENCE, Net, Node


async def followed(agent: Node, to: int, after: int) -> list[bytes]:
    """What a member says until the call ends, or three frames."""
    found: list[bytes] = []
    async with asyncio.timeout(PATIENCE), aclosing(agent.wire.follow(to, after)) as frames:
        async for frame in frames:
            found.append(frame)
            if len(found) == 3:
                break
    return found


async def test_an_agent_hears_what_follows_its_place() -> None:
    net = Net()
    async with net.node(1), net.node(2) as agent:
        assert await followed(agent, 1, 7) == [b"2: 8", b"2: 9", b"2: 10"]
        assert await agent.wire.read_index(1) == 0


async def test_who_is_no_member_hears_nothing() -> None:
    net = Net()
    async with net.node(1), net.node(2) as agent:
        net.removed.add(2)
        with pytest.raises(BlixardError, match="no member of this cluster"):
            await followed(agent, 1, 0)


async def test_a_task_that_is_cancelled_while_its_call_fails_ends() -> None:
    net = Net()
    async with net.node(1):
        pass  # nobody is there any more
    async with net.node(2) as agent:

        async def follow() -> None:
            while True:
                with suppress(BlixardError):
                    await followed(agent, 1, 0)

        for turns in range(200):
            task = start_task(follow())
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            async with asyncio.timeout(PATIENCE):
                await asyncio.wait({task})
