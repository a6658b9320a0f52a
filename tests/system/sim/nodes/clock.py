"""Simulated time, and an event loop on it for each node.

Time stands still while anybody works, and jumps to whatever comes next. It is counted in
microseconds. Everything happens in one thread, in an order that follows from the seed alone.
"""

from __future__ import annotations

import asyncio
from asyncio.events import _set_running_loop
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from heapq import heappop, heappush
from random import Random
from typing import Any

import msgspec

SECOND = 1_000_000
REST_MAX = 200


class Clock:
    """What happens, in order of time. ``events`` counts messages, timers and disk completions."""

    def __init__(self) -> None:
        self.now = 0
        self.events = 0
        self._queue: list[tuple[int, int, Callable[..., object], tuple[Any, ...]]] = []
        self._sequence = 0
        self._stopped = False
        self.running: Loop | None = None
        """Whose turn it was last."""

    def after(self, delay: int, do: Callable[..., object], *args: Any) -> None:
        """Have something happen in ``delay`` µs."""
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, do, args))

    def go(self, until: int, events: int) -> None:
        """Go on up to a time or a number of events, whichever comes first."""
        queue = self._queue
        while not self._stopped and queue[0][0] <= until and self.events < events:
            self.now, _, do, args = heappop(queue)
            do(*args)
        if self.events < events and not self._stopped:
            self.now = until

    def stop(self) -> None:
        """Nothing happens any more."""
        self._stopped = True


class _Call(msgspec.Struct):
    """A callback that can be taken back: what asyncio calls a handle."""

    callback: Callable[..., object] | None
    args: tuple[Any, ...]
    due: float = 0.0

    def cancel(self) -> None:
        self.callback, self.args = None, ()

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.due


class Loop(asyncio.AbstractEventLoop):
    """The event loop of one process. Once it has ended, nothing of it ever runs again.

    :param rate: how fast the node's clock runs.
    :param turn: so many callbacks run in no time. Then the loop rests, and what comes meanwhile has
        to wait.
    """

    def __init__(self, clock: Clock, random: Random, *, rate: float, turn: int) -> None:
        self._clock = clock
        self._random = random.random
        self._per_second = SECOND / rate
        self._turn = turn
        self._ready: deque[_Call] = deque()
        self._resting = False
        self.paused = False
        self.ended = False
        self.create_future = partial(asyncio.Future, loop=self)

    def take(self, callback: Callable[..., object], *args: Any) -> None:
        """Something comes from outside."""
        if self.ended:
            return
        if self._resting or self.paused:
            self._ready.append(_Call(callback, args))
            return
        clock = self._clock
        if clock.running is not self:
            clock.running = self
            _set_running_loop(self)
        callback(*args)
        if self._ready:
            self._work()

    def pause(self) -> None:
        """Like SIGSTOP."""
        self.paused = True

    def resume(self) -> None:
        """Like SIGCONT: everything that has come meanwhile comes now."""
        self.paused = False
        if not self._resting:
            self._go_on()

    def _work(self) -> None:
        ready, left = self._ready, self._turn
        while ready:
            if not left:
                self._resting = True
                self._clock.after(int(self._random() * REST_MAX) + 1, self._go_on)
                return
            left -= 1
            call = ready.popleft()
            if call.callback is not None:
                call.callback(*call.args)
                if self.ended or self.paused:
                    return

    def _go_on(self) -> None:
        self._resting = False
        if not (self.ended or self.paused):
            self._clock.running = self
            _set_running_loop(self)
            self._work()

    def _fire(self, call: _Call) -> None:
        if call.callback is None or self.ended:
            return
        self._clock.events += 1
        if self._resting or self.paused:
            self._ready.append(call)  # it may still be cancelled
        else:
            self.take(call.callback, *call.args)

    # What asyncio asks of a loop.

    def time(self) -> float:
        return self._clock.now / self._per_second

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> _Call:
        call = _Call(callback, args)
        self._ready.append(call)
        return call

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> _Call:
        call = _Call(callback, args, self.time() + delay)
        self._clock.after(int(max(delay, 0.0) * self._per_second) + 1, self._fire, call)
        return call

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> _Call:
        return self.call_later(when - self.time(), callback, *args)

    def create_task(  # type: ignore[override]
        self, coro: Coroutine[Any, Any, Any], *, name: str | None = None, context: Any = None
    ) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self, name=name)

    def run_in_executor(  # type: ignore[override]
        self, executor: object, function: Callable[..., object], *args: Any
    ) -> asyncio.Future[Any]:
        """What a service has a thread do: short, pure work."""
        done: asyncio.Future[Any] = self.create_future()
        self.call_soon(_answer, done, function, args)
        return done

    get_debug = bool

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Tasks of a process that has ended are never finished, and nobody hears of it."""


def _answer(
    done: asyncio.Future[Any], function: Callable[..., object], args: tuple[Any, ...]
) -> None:
    if done.cancelled():
        return
    try:
        done.set_result(function(*args))
    except Exception as error:
        done.set_exception(error)
