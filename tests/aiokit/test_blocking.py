from __future__ import annotations

import asyncio
import threading

import pytest

from blixard.aiokit.blocking import in_thread, install_executor
from blixard.reconcile.pools.access import POOL_CONCURRENCY


async def test_results_and_errors_arrive() -> None:
    main = threading.get_ident()
    assert await in_thread(threading.get_ident) != main
    with pytest.raises(ValueError, match="invalid literal"):
        await in_thread(lambda: int("x"))


async def test_a_cancelled_caller_waits_and_its_result_is_undone() -> None:
    entered, release = threading.Event(), threading.Event()
    undone: list[str] = []

    def call() -> str:
        entered.set()
        release.wait(10)
        return "result"

    async with asyncio.TaskGroup() as group:
        task = group.create_task(in_thread(call, undo=undone.append))
        await asyncio.to_thread(entered.wait, 10)
        for _ in range(3):
            task.cancel()
            await asyncio.sleep(0)
        assert not task.done()
        release.set()
    assert task.cancelled()
    assert undone == ["result"]


async def test_a_cancelled_call_that_fails_is_chained_and_not_undone() -> None:
    entered, release = threading.Event(), threading.Event()
    undone: list[None] = []

    def call() -> None:
        entered.set()
        release.wait(10)
        raise OSError("disk")

    async def caller() -> BaseException | None:
        try:
            await in_thread(call, undo=undone.append)
        except asyncio.CancelledError as error:
            return error.__cause__
        return None

    async with asyncio.TaskGroup() as group:
        task = group.create_task(caller())
        await asyncio.to_thread(entered.wait, 10)
        task.cancel()
        release.set()
    assert isinstance(task.result(), OSError)
    assert undone == []


async def test_hung_calls_of_several_pools_leave_threads_for_other_work() -> None:
    install_executor(asyncio.get_running_loop())
    recovered = threading.Event()
    hung = asyncio.gather(*(in_thread(recovered.wait) for _ in range(4 * POOL_CONCURRENCY)))
    try:
        await asyncio.sleep(0)  # the hung calls are submitted first
        assert await asyncio.wait_for(asyncio.to_thread(lambda: "done"), 30) == "done"
    finally:
        recovered.set()
        await hung
