"""Orders waiting tasks so that their callers take turns."""

from __future__ import annotations

import asyncio
import heapq
import itertools
from collections.abc import Callable


class TurnQueue:
    """A round-robin queue: a caller's second task comes after every other caller's first task."""

    def __init__(self) -> None:
        self._asleep: list[tuple[int, int, asyncio.Future[None]]] = []
        self._arrival_times: dict[int, float] = {}
        self._numbers = itertools.count()
        self._current_round = 0
        self._last_rounds: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._arrival_times)

    def longest_wait_seconds(self) -> float:
        """Return how long the oldest task has been waiting, or 0 if the queue is empty."""
        now = asyncio.get_running_loop().time()
        return now - next(iter(self._arrival_times.values()), now)

    async def wait(self, caller: str, try_proceed: Callable[[], bool]) -> None:
        """Return when `try_proceed` succeeds after a `wake`. Until then, keep the task's place."""
        loop, number = asyncio.get_running_loop(), next(self._numbers)
        own_round = max(self._current_round, self._last_rounds.get(caller, 0)) + 1
        self._last_rounds[caller] = own_round
        self._arrival_times[number] = loop.time()
        try:
            while True:
                woken = loop.create_future()
                heapq.heappush(self._asleep, (own_round, number, woken))
                await woken
                if try_proceed():
                    self._current_round = max(self._current_round, own_round)
                    return
        finally:
            del self._arrival_times[number]
            if not self._arrival_times:
                self._asleep.clear()
                self._last_rounds.clear()

    def wake(self, count: int) -> None:
        """Wake the first `count` tasks."""
        while count and self._asleep:
            woken = heapq.heappop(self._asleep)[2]
            if not woken.cancelled():
                woken.set_result(None)
                count -= 1
