"""Serializes work per key, and protects running work from cancellation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from blixard.aiokit.blocking import wait_until_done

T = TypeVar("T")


class KeyedQueue:
    """Runs coroutines one at a time for each key. Different keys run concurrently.

    :param check: called with the key just before each coroutine starts. If it raises, the coroutine
        does not start.
    """

    def __init__(self, check: Callable[[str], None] = lambda key: None) -> None:
        self._check = check
        self._locks: dict[str, asyncio.Lock] = {}
        self._users: dict[str, int] = {}

    async def run(self, key: str, work: Coroutine[Any, Any, T], *, cancellable: bool = False) -> T:
        """Run ``work`` after all earlier work under ``key``, and return its result.

        If the caller is cancelled while waiting, the work never starts. Once started, the work and
        its cleanup finish before the cancellation is raised. Only the work's own timeouts bound
        that delay.

        :param cancellable: cancel the work together with its caller. Use this for long-running work
            that is safe to interrupt because another component finishes it or cleans up after it.
        """
        lock = self._locks.setdefault(key, asyncio.Lock())
        self._users[key] = self._users.get(key, 0) + 1
        has_started = False
        try:
            async with lock:
                self._check(key)
                has_started = True
                return await (work if cancellable else run_uninterrupted(work))
        finally:
            if not has_started:
                work.close()
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key], self._locks[key]


async def run_uninterrupted(work: Coroutine[Any, Any, T]) -> T:
    """Return the result of ``work``, deferring the caller's cancellation until it finishes."""
    # A TaskGroup would cancel the task. A plain create_task is safe here: every path awaits the
    # task, so no failure is lost.
    task = asyncio.get_running_loop().create_task(work)
    cancelled = await wait_until_done(task)
    if cancelled is None:
        return task.result()
    raise cancelled from task.exception()
