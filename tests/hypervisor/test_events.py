from __future__ import annotations

import asyncio

from blixard.hypervisor.contract.backend import Event
from blixard.hypervisor.contract.events import RESYNC, EventQueue

A, B = Event(uuid="a"), Event(uuid="b")


async def drained(queue: EventQueue) -> list[Event]:
    queue.close()
    return [event async for event in queue]


async def test_pending_event_is_not_queued_twice():
    queue = EventQueue()
    for event in (A, B, A, A):
        queue.put(event)
    assert await drained(queue) == [A, B]


async def test_consumed_event_can_be_queued_again():
    queue = EventQueue()
    queue.put(A)
    iterator = aiter(queue)
    assert await anext(iterator) == A
    queue.put(A)
    assert await anext(iterator) == A


async def test_resync_replaces_earlier_and_later_events():
    queue = EventQueue()
    for event in (A, RESYNC, B):
        queue.put(event)
    assert await drained(queue) == [RESYNC]


async def test_events_are_queued_again_after_a_resync_is_consumed():
    queue = EventQueue()
    queue.put(RESYNC)
    iterator = aiter(queue)
    assert await anext(iterator) == RESYNC
    queue.put(A)
    assert await anext(iterator) == A


async def test_a_waiting_consumer_is_woken():
    queue = EventQueue()
    async with asyncio.TaskGroup() as group, asyncio.timeout(60):
        waiting = group.create_task(anext(aiter(queue)))
        await asyncio.sleep(0)
        queue.put(A)
    assert waiting.result() == A


async def test_after_close_nothing_is_added():
    queue = EventQueue()
    queue.close()
    queue.put(A)
    assert await drained(queue) == []
