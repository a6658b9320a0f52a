"""Provides a lightweight signal that wakes a task waiting for work."""

from __future__ import annotations

import asyncio


class Wakeup:
    """An `asyncio.Event` for a single waiter on one event loop, at half the cost.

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
