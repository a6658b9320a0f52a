from __future__ import annotations

import asyncio

import pytest

from blixard.hypervisor.host.keyed_queue import KeyedQueue, run_uninterrupted


async def test_work_for_one_key_runs_serially_in_order():
    queue, log = KeyedQueue(), []

    async def work(name: str) -> None:
        log.append(f"{name} begins")
        await asyncio.sleep(0)
        log.append(f"{name} ends")

    async with asyncio.TaskGroup() as group:
        for name in ("a", "b"):
            group.create_task(queue.run("key", work(name)))
    assert log == ["a begins", "a ends", "b begins", "b ends"]


async def test_different_keys_run_concurrently():
    queue, barrier = KeyedQueue(), asyncio.Barrier(2)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        for key in ("a", "b"):
            group.create_task(queue.run(key, barrier.wait()))


async def test_results_and_failures_are_returned_and_release_the_key():
    queue = KeyedQueue()

    async def fail() -> None:
        raise LookupError

    async def succeed() -> int:
        return 42

    with pytest.raises(LookupError):
        await queue.run("key", fail())
    assert await queue.run("key", succeed()) == 42


async def test_started_work_survives_cancellation():
    release, done = asyncio.Event(), []

    async def work() -> None:
        await release.wait()
        done.append(1)

    async with asyncio.TaskGroup() as group:
        task = group.create_task(run_uninterrupted(work()))
        for _ in range(3):
            await asyncio.sleep(0)
            task.cancel()
        await asyncio.sleep(0)
        assert not task.done()
        release.set()
    assert task.cancelled()
    assert done == [1]


async def test_the_failure_of_cancelled_work_is_kept_as_the_cause():
    async def work() -> None:
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        raise LookupError("kept")

    async def caller() -> BaseException | None:
        try:
            await run_uninterrupted(work())
        except asyncio.CancelledError as error:
            return error.__cause__
        return None

    async with asyncio.TaskGroup() as group:
        task = group.create_task(caller())
        await asyncio.sleep(0)
        task.cancel()
    assert isinstance(task.result(), LookupError)


async def test_work_cancelled_while_queued_never_starts():
    queue, release, log = KeyedQueue(), asyncio.Event(), []

    async def first() -> None:
        await release.wait()

    async def second() -> None:
        log.append("ran")

    async with asyncio.TaskGroup() as group:
        group.create_task(queue.run("key", first()))
        await asyncio.sleep(0)
        waiting = group.create_task(queue.run("key", second()))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        release.set()
    assert waiting.cancelled()
    assert log == []


async def test_unused_keys_are_removed():
    queue = KeyedQueue()
    for index in range(100):
        await queue.run(str(index), asyncio.sleep(0))
    assert not queue._locks
    assert not queue._users


async def test_cancellable_work_ends_with_its_caller_and_releases_the_key():
    queue, never = KeyedQueue(), asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        task = group.create_task(queue.run("key", never.wait(), cancellable=True))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
        assert await queue.run("key", asyncio.sleep(0, "free")) == "free"
