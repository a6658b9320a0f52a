"""Guest agent calls are limited in total, and serialized per guest."""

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


async def peak_concurrency(limiter: AgentLimiter, uuids: list[str]) -> int:
    """Run one call per UUID, and return the peak number of concurrent calls."""
    active = peak = 0

    async def call(uuid: str) -> None:
        nonlocal active, peak
        async with limiter.call_slot(uuid):
            active += 1
            peak = max(peak, active)
            await asyncio.sleep(0.001)
            active -= 1

    await asyncio.gather(*(call(uuid) for uuid in uuids))
    return peak


async def test_calls_to_different_guests_run_concurrently_up_to_the_limit() -> None:
    assert (
        await peak_concurrency(AgentLimiter(), [str(number) for number in range(50)])
        == CONCURRENT_CALLS_MAX
    )


async def test_calls_to_one_guest_are_serialized() -> None:
    assert await peak_concurrency(AgentLimiter(), ["a"] * 20) == 1


async def test_hung_guest_occupies_only_one_slot() -> None:
    limiter = AgentLimiter()
    async with limiter.call_slot("hangs"):
        waiting = asyncio.get_running_loop().create_task(peak_concurrency(limiter, ["hangs"] * 20))
        async with asyncio.timeout(60):
            assert await peak_concurrency(limiter, ["a", "b", "c"]) == 3
        assert not waiting.done()
    assert await waiting == 1


async def test_sessions_beyond_the_limit_are_refused() -> None:
    limiter = AgentLimiter()
    async with AsyncExitStack() as stack:
        for number in range(SESSIONS_MAX):
            await stack.enter_async_context(
                limiter.session_slot(str(number // SESSIONS_PER_GUEST_MAX))
            )
        for uuid in ("0", "new"):
            with pytest.raises(BlixardError) as caught:
                await stack.enter_async_context(limiter.session_slot(uuid))
            assert caught.value.code is Code.RESOURCE_EXHAUSTED
    async with limiter.session_slot("0"):
        pass
