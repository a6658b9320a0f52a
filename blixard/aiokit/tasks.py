"""Starts and stops background tasks, and reports their failures."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

# The event loop holds only weak references, so without this set a running task could be garbage
# collected.
_running: set[asyncio.Task[Any]] = set()


def spawn(
    work: Coroutine[Any, Any, T], *, name: str, on_failure: Callable[[BaseException], None]
) -> asyncio.Task[T]:
    """Run ``work`` as a background task.

    :param on_failure: called on the event loop with the exception that ended the task. Not called
        if the task was cancelled.
    """
    task = asyncio.get_running_loop().create_task(work, name=name)
    _running.add(task)

    def on_done(done: asyncio.Task[T]) -> None:
        _running.discard(done)
        if not done.cancelled() and (error := done.exception()) is not None:
            on_failure(error)

    task.add_done_callback(on_done)
    return task


async def run_as_task(work: Coroutine[Any, Any, T], *, name: str) -> T:
    """Run ``work`` in its own task and return its result. The caller's cancellation is never lost.

    A `TaskGroup` that is cancelled while a child fails raises only the child's error. A loop that
    retries after that error would run forever, unless it runs each attempt with this function.
    """
    task = asyncio.get_running_loop().create_task(work, name=name)
    try:
        await asyncio.wait({task})
    except asyncio.CancelledError:
        await cancel_all(task)
        raise
    return task.result()


async def cancel_and_wait(task: asyncio.Task[Any] | None) -> None:
    """Cancel a task, if given, and wait until it has ended. The task's error is not raised."""
    if task is not None:
        task.cancel()
        await asyncio.wait({task})


async def cancel_and_wait_all(tasks: Collection[asyncio.Task[Any]]) -> None:
    """Apply `cancel_and_wait` to several tasks at once."""
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)


async def cancel_all(*tasks: asyncio.Future[Any]) -> None:
    """Cancel the tasks and wait until they have ended. Their errors are discarded.

    This function differs from `cancel_and_wait_all` in two ways. If the caller is cancelled while
    it waits, the tasks are cancelled again. Also, asyncio does not log "Task exception was never
    retrieved" for the tasks.
    """
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def cancel_and_raise(*tasks: asyncio.Future[Any]) -> None:
    """Cancel the tasks and wait until they have ended. Raises the first error, if any failed."""
    for task in tasks:
        task.cancel()
    for outcome in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(outcome, Exception):
            raise outcome
