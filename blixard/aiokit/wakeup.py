"""Provides helpers that wake a waiting task, or that wait with a time limit."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any


class Wakeup:
    """Like `asyncio.Event`, but twice as fast and limited to one waiter on one event loop.

    Intended for tasks that are woken thousands of times per second.
    """

    __slots__ = ("_is_set", "_loop", "_waiter")

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_set = False
        self._waiter: asyncio.Future[None] | None = None

    def wake(self) -> None:
        """Wake the waiter, and make `wait` return immediately until `clear` is called."""
        self._is_set = True
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def clear(self) -> None:
        """Clear the signal, so that `wait` blocks again."""
        self._is_set = False

    async def wait(self) -> None:
        """Wait until `wake` has been called since the last `clear`."""
        if not self._is_set:
            self._waiter = self._loop.create_future()
            await self._waiter


async def wait_for_event(event: asyncio.Event, seconds: float | None) -> None:
    """Wait until ``event`` is set, for at most ``seconds``. None means no time limit."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


def resolve_future(
    future: asyncio.Future[Any], result: object, error: BaseException | None
) -> None:
    """Complete a future with ``error``, if there is one, and otherwise with ``result``."""
    if future.done():  # the caller was cancelled
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
