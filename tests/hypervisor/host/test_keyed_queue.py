from __future__ import annotations

import asyncio

import pytest

from blixard.hypervisor.host.keyed_queue import KeyedQueue, run_uninterrupted


async def test_one_at_a_time_for_a_key_in_order():
    serial, log = KeyedQueue(), []

    async def work(name: str) -> None:
        log.append(f"{name} begins")
        await asyncio.sleep(0)
        log.append(f"{name} ends")

    async with asyncio.TaskGroup() as group:
        for name in ("a", "b"):
            group.create_task(serial.run("key", work(name)))
    assert log == ["a begins", "a ends", "b begins", "b ends"]


async def test_keys_run_side_by_side():
    serial, met = KeyedQueue(), asyncio.Barrier(2)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        for key in ("a", "b"):
            group.create_task(serial.run(key, met.wait()))


async def test_results_and_failures_come_back_and_free_the_key():
    serial = KeyedQueue()

    async def fail() -> None:
        raise LookupError

    async def succeed() -> int:
        return 42

    with pytest.raises(LookupError):
        await serial.run("key", fail())
    assert await serial.run("key", succeed()) == 42


async def test_work_once_begun_survives_cancellation():
    go, done = asyncio.Event(), []

    async def work() -> None:
        await go.wait()
        done.append(1)

    async with asyncio.TaskGroup() as group:
        task = group.create_task(run_uninterrupted(work()))
        for _ in range(3):
            await asyncio.sleep(0)
            task.cancel()
        await asyncio.sleep(0)
        assert not task.done()
        go.set()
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


async def test_work_cancelled_before_its_turn_never_begins():
    serial, go, log = KeyedQueue(), asyncio.Event(), []

    async def first() -> None:
        await go.wait()

    async def second() -> None:
        log.append("ran")

    async with asyncio.TaskGroup() as group:
        group.create_task(serial.run("key", first()))
        await asyncio.sleep(0)
        waiting = group.create_task(serial.run("key", second()))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        go.set()
    assert waiting.cancelled()
    assert log == []


async def test_keys_do_not_pile_up():
    serial = KeyedQueue()
    for index in range(100):
        await serial.run(str(index), asyncio.sleep(0))
    assert not serial._locks
    assert not serial._users


async def test_work_that_may_be_cut_ends_with_its_caller_and_frees_the_key():
    serial, never = KeyedQueue(), asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        task = group.create_task(serial.run("key", never.wait(), cancellable=True))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
        assert await serial.run("key", asyncio.sleep(0, "free")) == "free"
