"""A cancelled caller abandons its blocking call, and the call's result is undone later."""

from __future__ import annotations

import asyncio
import threading

import pytest

from blixard.aiokit.abandonable import run_abandonable


async def test_results_and_errors_reach_the_caller() -> None:
    def fail() -> int:
        raise ValueError("no")

    assert await run_abandonable(lambda: 7, undo=print, name="test") == 7
    with pytest.raises(ValueError, match="no"):
        await run_abandonable(fail, undo=print, name="test")


async def test_a_cancelled_caller_does_not_wait_and_the_result_is_undone() -> None:
    started, release, undone = threading.Event(), threading.Event(), threading.Event()

    def call() -> str:
        started.set()
        release.wait(60)
        return "result"

    def undo(result: str) -> None:
        assert result == "result"
        undone.set()

    task = asyncio.get_running_loop().create_task(run_abandonable(call, undo=undo, name="test"))
    assert await asyncio.to_thread(started.wait, 60)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task  # ends while the call is still running
    assert not undone.is_set()
    release.set()
    assert await asyncio.to_thread(undone.wait, 60)
