"""Orders waiting tasks so that their callers get equal shares of the processor."""

from __future__ import annotations

import asyncio
import heapq
import itertools
from collections.abc import Callable, Hashable
from typing import NamedTuple

_TURN_SECONDS_MIN = 1e-5
"""The least cost of a turn, so that callers also take turns on a simulation's clock."""


class Work(NamedTuple):
    """Identifies paced work. `name` is usually a method, and appears in reports of stalls."""

    caller: str = ""
    name: str = ""


class _Shares:
    """The time that each competitor has used, as in start-time fair queuing."""

    def __init__(self) -> None:
        self._used: dict[Hashable, float] = {}
        self._floor = 0.0

    def used_by(self, competitor: Hashable) -> float:
        # Without the floor, a competitor could save up time while it is idle.
        return max(self._used.get(competitor, 0.0), self._floor)

    def begin_turn(self, competitor: Hashable) -> None:
        self._floor = self.used_by(competitor)

    def charge(self, competitor: Hashable, seconds: float) -> None:
        self._used[competitor] = self.used_by(competitor) + max(seconds, _TURN_SECONDS_MIN)


class TurnQueue:
    """A fair queue: the caller that has used the least time is next.

    The same rule divides a caller's share among its methods, each weighted by its waiting calls. A
    cheap call therefore does not wait for all the expensive calls that the same user has made.
    """

    def __init__(self) -> None:
        self._asleep: dict[Work, list[tuple[int, asyncio.Future[None]]]] = {}
        self._arrival_times: dict[int, float] = {}
        self._numbers = itertools.count()
        self._callers = _Shares()
        self._methods: dict[str, _Shares] = {}

    def __len__(self) -> int:
        return len(self._arrival_times)

    def longest_wait_seconds(self) -> float:
        """Return how long the oldest task has been waiting, or 0 if the queue is empty."""
        now = asyncio.get_running_loop().time()
        return now - next(iter(self._arrival_times.values()), now)

    async def wait(self, work: Work, try_proceed: Callable[[], bool]) -> None:
        """Return when `try_proceed` succeeds after a `wake`. Until then, keep the task's place."""
        loop, number = asyncio.get_running_loop(), next(self._numbers)
        self._arrival_times[number] = loop.time()
        try:
            while True:
                woken = loop.create_future()
                heapq.heappush(self._asleep.setdefault(work, []), (number, woken))
                await woken
                if try_proceed():
                    return
        finally:
            del self._arrival_times[number]
            if not self._arrival_times:
                self._asleep.clear()
                self._callers, self._methods = _Shares(), {}

    def charge(self, work: Work, seconds: float) -> None:
        """Record the duration of a turn. Time for which no other task competes is free."""
        if self._arrival_times:
            self._callers.charge(work.caller, seconds)
            waiting = len(self._asleep.get(work, ()))
            self._methods_of(work).charge(work.name, seconds / (1 + waiting))

    def wake(self, count: int) -> None:
        """Wake the first `count` tasks."""
        for position, work in enumerate(sorted(self._asleep, key=self._rank)):
            if not position:
                self._callers.begin_turn(work.caller)
                self._methods_of(work).begin_turn(work.name)
            tasks = self._asleep[work]
            while count and tasks:
                if not (woken := heapq.heappop(tasks)[1]).cancelled():
                    woken.set_result(None)
                    count -= 1
            if tasks:
                return
            del self._asleep[work]

    def _rank(self, work: Work) -> tuple[float, float, int]:
        by_method = self._methods_of(work).used_by(work.name)
        return self._callers.used_by(work.caller), by_method, self._asleep[work][0][0]

    def _methods_of(self, work: Work) -> _Shares:
        if (shares := self._methods.get(work.caller)) is None:
            shares = self._methods[work.caller] = _Shares()
        return shares
