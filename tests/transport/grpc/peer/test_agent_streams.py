"""Agents stream updates from a member, and request read indexes from it."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress

import pytest

from blixard.model.errors import BlixardError
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net, Node


async def first_updates(agent: Node, to: int, after: int) -> list[bytes]:
    """Return the first three frames that a member streams, or fewer if the call ends."""
    found: list[bytes] = []
    async with asyncio.timeout(TIMEOUT_SECONDS), aclosing(agent.wire.follow(to, after)) as frames:
        async for frame in frames:
            found.append(frame)
            if len(found) == 3:
                break
    return found


async def test_agent_receives_the_updates_after_its_index() -> None:
    net = Net()
    async with net.node(1), net.node(2) as agent:
        assert await first_updates(agent, 1, 7) == [b"2: 8", b"2: 9", b"2: 10"]
        assert await agent.wire.read_index(1) == 0


async def test_removed_member_receives_no_updates() -> None:
    net = Net()
    async with net.node(1), net.node(2) as agent:
        net.removed.add(2)
        with pytest.raises(BlixardError, match="not a member of this cluster"):
            await first_updates(agent, 1, 0)


async def test_cancellation_is_not_lost_while_a_call_fails() -> None:
    net = Net()
    async with net.node(1):
        pass  # leaves an address with no listener
    async with net.node(2) as agent:

        async def follow() -> None:
            while True:
                with suppress(BlixardError):
                    await first_updates(agent, 1, 0)

        for iterations in range(200):
            task = start_task(follow())
            for _ in range(iterations):
                await asyncio.sleep(0)
            task.cancel()
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await asyncio.wait({task})
