"""Few calls to agents wait at once, and of one guest's a single one."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from blixard.model.errors import BlixardError, Code

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.guest.agent import (
    CONCURRENT_CALLS_MAX,
    SESSIONS_MAX,
    SESSIONS_PER_GUEST_MAX,
    AgentLimiter,
)


async def highest(turns: AgentLimiter, uuids: list[str]) -> int:
    """How many of the calls were under way at once."""
    now = most = 0

    async def call(uuid: str) -> None:
        nonlocal now, most
        async with turns.call_slot(uuid):
            now += 1
            most = max(most, now)
            await asyncio.sleep(0.001)
            now -= 1

    await asyncio.gather(*(call(uuid) for uuid in uuids))
    return most


async def test_calls_of_many_guests_go_on_side_by_side_but_not_all() -> None:
    assert (
        await highest(AgentLimiter(), [str(number) for number in range(50)]) == CONCURRENT_CALLS_MAX
    )


async def test_calls_of_one_guest_come_one_after_the_other() -> None:
    assert await highest(AgentLimiter(), ["a"] * 20) == 1


async def test_a_guest_that_hangs_takes_one_place_alone() -> None:
    turns = AgentLimiter()
    async with turns.call_slot("hangs"):
        waiting = asyncio.get_running_loop().create_task(highest(turns, ["hangs"] * 20))
        async with asyncio.timeout(60):
            assert await highest(turns, ["a", "b", "c"]) == 3
        assert not waiting.done()
    assert await waiting == 1


async def test_more_conversations_than_there_may_be_are_refused() -> None:
    turns = AgentLimiter()
    async with AsyncExitStack() as stack:
        for number in range(SESSIONS_MAX):
            await stack.enter_async_context(
                turns.session_slot(str(number // SESSIONS_PER_GUEST_MAX))
            )
        for uuid in ("0", "new"):
            with pytest.raises(BlixardError) as caught:
                await stack.enter_async_context(turns.session_slot(uuid))
            assert caught.value.code is Code.RESOURCE_EXHAUSTED
    async with turns.session_slot("0"):
        pass
