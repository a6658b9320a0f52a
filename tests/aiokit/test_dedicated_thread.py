from __future__ import annotations

import asyncio
import threading

import pytest

from blixard.aiokit.dedicated_thread import DedicatedThread


async def test_calls_run_in_one_thread_separate_from_the_event_loop() -> None:
    thread = DedicatedThread("own", lambda: None)
    first = await thread.run(threading.get_ident)
    assert first != threading.get_ident()
    assert await thread.run(threading.get_ident) == first
    with pytest.raises(ZeroDivisionError):
        await thread.run(lambda: 1 // 0)
    thread.close()


@pytest.mark.parametrize("times", [1, 3])
async def test_cancelled_caller_interrupts_the_call_and_waits_for_it(times: int) -> None:
    begun, interrupted = threading.Event(), threading.Event()
    ended = False

    def call() -> None:
        nonlocal ended
        begun.set()
        interrupted.wait()
        ended = True

    thread = DedicatedThread("own", interrupted.set)
    task = asyncio.get_running_loop().create_task(thread.run(call))
    await asyncio.to_thread(begun.wait)
    for _ in range(times):
        task.cancel()
        await asyncio.sleep(0)
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ended
    thread.close()
