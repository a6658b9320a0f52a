"""A simulated disk thread, whose calls take simulated time."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any, TypeVar

from tests.system.sim.nodes.clock import Clock, Loop
from tests.system.sim.nodes.disk import Disk, Interrupted

T = TypeVar("T")

# The approximate number of system calls in a save. A snapshot makes more.
CALLS_MAX = 12


class DiskWorker:
    """The `Worker` of one process. A call takes effect when its time has elapsed, and its caller is
    sometimes notified later.

    :param slowness: returns the current average duration of a call, in µs.
    """

    def __init__(
        self, clock: Clock, loop: Loop, disk: Disk, random: Random, slowness: Callable[[], int]
    ) -> None:
        self._clock, self._loop, self._disk, self._random = clock, loop, disk, random
        self._slowness = slowness
        self._calls: deque[tuple[Callable[[], Any], asyncio.Future[Any]]] = deque()

    def run(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """See `Worker`."""
        future: asyncio.Future[T] = self._loop.create_future()
        self._calls.append((call, future))
        if len(self._calls) == 1:
            self._begin()
        return future

    def close(self) -> None:
        """See `Worker`."""

    def interrupt(self) -> None:
        """Interrupt the running call at a random system call, and drop the queued calls."""
        if not self._calls:
            return
        self._disk.calls_left = self._random.randrange(CALLS_MAX)
        with suppress(Interrupted, Exception):
            self._calls[0][0]()
        self._disk.calls_left = None
        self._calls.clear()

    def _begin(self) -> None:
        self._clock.after(self._time(), self._end)

    def _time(self) -> int:
        return int(self._slowness() * (0.5 + self._random.random()))

    def _end(self) -> None:
        if self._loop.ended or not self._calls:
            return
        if self._loop.paused:
            self._loop.submit(self._end)
            return
        call, future = self._calls[0]
        result: Any = None
        error: Exception | None = None
        try:
            result = call()
        except Exception as raised:
            error = raised
        self._clock.events += 1
        self._calls.popleft()
        if self._calls:
            self._begin()
        if self._random.random() < 0.05:
            self._clock.after(self._time(), self._loop.submit, _settle, future, result, error)
        else:
            self._loop.submit(_settle, future, result, error)


def _settle(future: asyncio.Future[Any], result: object, error: Exception | None) -> None:
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
