"""Wakeup: a signal for a single task that waits for work."""

from __future__ import annotations

import asyncio

from blixard.aiokit.wakeup import Wakeup
from tests.support.tasks import start_task


async def test_wake_releases_the_waiter() -> None:
    wakeup = Wakeup()
    waiting = start_task(wakeup.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    wakeup.wake()
    wakeup.wake()
    await waiting


async def test_wake_is_remembered_until_it_is_cleared() -> None:
    wakeup = Wakeup()
    wakeup.wake()
    await wakeup.wait()
    await wakeup.wait()
    wakeup.clear()
    waiting = start_task(wakeup.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    wakeup.wake()
    await waiting


async def test_wake_after_cancellation_is_kept_for_the_next_waiter() -> None:
    wakeup = Wakeup()
    waiting = start_task(wakeup.wait())
    await asyncio.sleep(0)
    waiting.cancel()
    wakeup.wake()
    await asyncio.wait([waiting])
    assert waiting.cancelled()
    await wakeup.wait()
