"""Runs blocking calls outside the event loop and always waits for them to finish."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


async def in_thread(call: Callable[[], T], *, undo: Callable[[T], object] | None = None) -> T:
    """Run ``call`` in the default executor and return its result.

    Unlike with `asyncio.to_thread`, a cancelled caller receives CancelledError only after the call
    has finished. A thread cannot be stopped, and cleanup code must not close a file descriptor that
    the thread still uses. Because cancellation waits for the call, pass only short calls.

    :param undo: cleans up the result if the caller was cancelled. Also runs in a thread.
    """
    loop = asyncio.get_running_loop()
    future = loop.run_in_executor(None, call)
    cancelled: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = cancelled or error
    if cancelled is None:
        return future.result()
    failure = future.exception()
    if failure is None and undo is not None:
        result = future.result()
        undo_call = undo
        await in_thread(lambda: undo_call(result))
    raise cancelled from failure
