"""The bell: one task that waits for work."""

from __future__ import annotations

import asyncio

from blixard.aiokit.wakeup import Wakeup
from tests.support.tasks import start_task


async def test_who_waits_is_woken_once_it_rings() -> None:
    bell = Wakeup()
    waiting = start_task(bell.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    bell.wake()
    bell.wake()
    await waiting


async def test_a_ring_is_remembered_until_it_is_cleared() -> None:
    bell = Wakeup()
    bell.wake()
    await bell.wait()
    await bell.wait()
    bell.clear()
    waiting = start_task(bell.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    bell.wake()
    await waiting


async def test_nobody_is_woken_who_waits_no_more() -> None:
    bell = Wakeup()
    waiting = start_task(bell.wait())
    await asyncio.sleep(0)
    waiting.cancel()
    bell.wake()
    await asyncio.wait([waiting])
    assert waiting.cancelled()
    await bell.wait()
