"""The watermark: level-triggered waits."""

from __future__ import annotations

import asyncio

from blixard.aiokit.watermark import Watermark
from tests.support.tasks import start_task


async def test_value_never_decreases() -> None:
    mark = Watermark(3)
    mark.advance(2)
    assert mark.value == 3
    mark.advance(7)
    assert mark.value == 7


async def test_waiters_wake_at_their_value_and_not_before() -> None:
    mark = Watermark()
    waiting = {value: start_task(mark.wait_for(value)) for value in (1, 2, 3)}
    mark.advance(2)
    assert await waiting[1]
    assert await waiting[2]
    assert not waiting[3].done()
    mark.close()
    assert await waiting[3] is False
    assert await mark.wait_for(2) is True
    assert await mark.wait_for(3) is False


async def test_cancelling_one_waiter_leaves_the_others() -> None:
    mark = Watermark()
    first, second = (start_task(mark.wait_for(1)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.sleep(0)
    mark.advance(1)
    assert await second
    assert first.cancelled()


async def test_each_watcher_sees_the_newest_value_at_its_own_pace() -> None:
    mark = Watermark(1)
    slow, quick = mark.watch(), mark.watch()
    assert [await anext(slow), await anext(quick)] == [1, 1]
    mark.advance(2)
    assert await anext(quick) == 2
    mark.advance(3)
    mark.advance(4)
    assert [await anext(slow), await anext(quick)] == [4, 4]
    mark.advance(5)
    mark.close()
    assert [value async for value in slow] == [5]
    assert [value async for value in quick] == [5]


async def test_selective_watcher_ignores_unrelated_changes() -> None:
    mark, table = Watermark(), ["old"]
    changes = mark.watch(lambda: (table,))
    assert await anext(changes) == 0
    waiting = start_task(anext(changes))
    await asyncio.sleep(0)
    mark.advance(1)
    await asyncio.sleep(0)
    assert not waiting.done()
    table = ["new"]
    mark.advance(2)
    assert await waiting == 2


async def test_selective_watcher_misses_neither_a_change_while_busy_nor_the_close() -> None:
    mark, tables = Watermark(), ()
    changes = mark.watch(lambda: tables)
    await anext(changes)
    tables = ("one",)
    mark.advance(1)
    mark.advance(2)
    assert await anext(changes) == 2
    waiting = start_task(anext(changes, None))
    await asyncio.sleep(0)
    mark.close()
    assert await waiting is None


async def test_selector_of_a_cancelled_watcher_is_not_called() -> None:
    mark, calls = Watermark(), []

    def select() -> tuple[object, ...]:
        calls.append(mark.value)
        return ()

    changes = mark.watch(select)
    await anext(changes)
    waiting = start_task(anext(changes))
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.wait({waiting})
    mark.advance(1)
    assert 1 not in calls


async def test_selector_that_always_differs_still_waits_for_a_change() -> None:
    mark = Watermark()
    changes = mark.watch(lambda: (object(),))
    await anext(changes)
    mark.close()
    assert await anext(changes, None) is None
