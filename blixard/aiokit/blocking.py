"""Runs blocking calls outside the event loop and always waits for them to finish."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import TypeVar

T = TypeVar("T")

THREADS = 32
"""The size of the default executor, whose threads are created on demand.

Python's default is six threads on two cores. A call on a hung mount occupies its thread
indefinitely. With so few threads, two storage pools that are mounted from a failed file server
could occupy all threads and stall the node.
"""


def install_executor(loop: asyncio.AbstractEventLoop) -> None:
    """Give a loop a default executor whose size does not depend on the number of cores."""
    loop.set_default_executor(ThreadPoolExecutor(THREADS, thread_name_prefix="asyncio"))


async def in_thread(call: Callable[[], T], *, undo: Callable[[T], object] | None = None) -> T:
    """Run ``call`` in the default executor and return its result.

    Unlike with `asyncio.to_thread`, a cancelled caller receives CancelledError only after the call
    has finished. A thread cannot be stopped, and cleanup code must not close a file descriptor that
    the thread still uses. Because cancellation waits for the call, pass only short calls.

    :param undo: cleans up the result if the caller was cancelled. Also runs in a thread.
    """
    loop = asyncio.get_running_loop()
    future = loop.run_in_executor(None, call)
    cancelled = await wait_until_done(future)
    if cancelled is None:
        return future.result()
    failure = future.exception()
    if failure is None and undo is not None:
        result = future.result()
        undo_call = undo
        await in_thread(lambda: undo_call(result))
    raise cancelled from failure


async def wait_until_done(
    future: asyncio.Future[T], on_cancel: Callable[[], None] = lambda: None
) -> asyncio.CancelledError | None:
    """Wait for ``future`` even if the caller is cancelled.

    If the caller was cancelled, return the CancelledError, which the caller must raise.

    :param on_cancel: called each time the caller is cancelled.
    """
    cancelled: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = cancelled or error
            on_cancel()
    return cancelled


@asynccontextmanager
async def closing_in_thread(fd: int) -> AsyncIterator[int]:
    """Yield a file descriptor, and close it in a thread afterwards, because closing can block."""
    try:
        yield fd
    finally:
        await in_thread(lambda: os.close(fd))
