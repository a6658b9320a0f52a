"""A thread that works on the disk, without a thread: its calls take simulated time."""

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

# A save takes about so many system calls, a snapshot more.
CALLS_MAX = 12


class DiskWorker:
    """`Worker` of one process. A call takes effect at the end of its time; sometimes its caller
    hears of that a while later.

    :param slowness: how many times as long as usual calls take now.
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
        """The process ends: the call under way has come to some point, those after it nowhere."""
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
            self._loop.take(self._end)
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
            self._clock.after(self._time(), self._loop.take, _settle, future, result, error)
        else:
            self._loop.take(_settle, future, result, error)


def _settle(future: asyncio.Future[Any], result: object, error: Exception | None) -> None:
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
