"""Runs blocking calls in a thread, and abandons a call if its caller is cancelled."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


async def run_abandonable(call: Callable[[], T], *, undo: Callable[[T], object], name: str) -> T:
    """Run ``call`` in a dedicated thread and return its result.

    Neither a cancelled caller nor process exit waits for the thread. Use this function for calls
    that wait for another host. The call must not use a resource that the caller cleans up, because
    the call may outlive the caller.

    :param undo: cleans up the result if the caller is no longer waiting for it. Runs in a
        background thread.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def deliver(result: T | None, error: Exception | None) -> None:
        if future.cancelled():
            if error is None:
                Thread(target=undo, args=(result,), name=name, daemon=True).start()
        elif error is not None:
            future.set_exception(error)
        else:
            future.set_result(result)  # type: ignore[arg-type] # there is no error

    def work() -> None:
        result, error = None, None
        try:
            result = call()
        except Exception as failure:
            error = failure
        try:
            loop.call_soon_threadsafe(deliver, result, error)
        except RuntimeError:  # the event loop has been closed meanwhile
            if error is None:
                undo(result)  # type: ignore[arg-type]

    Thread(target=work, name=name, daemon=True).start()
    try:
        return await future
    except asyncio.CancelledError:
        if future.done() and not future.cancelled() and future.exception() is None:
            Thread(target=undo, args=(future.result(),), name=name, daemon=True).start()
        raise
