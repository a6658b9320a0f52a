"""A simulated clock, and an event loop for each node that runs on it.

Time is counted in microseconds. It does not advance while code runs, and then jumps to the next
event. Everything runs in one thread, in an order that depends only on the seed.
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
YIELD_MAX = 200


class Clock:
    """A queue of events ordered by time. ``events`` counts messages, timers and disk
    completions.
    """

    def __init__(self) -> None:
        self.now = 0
        self.events = 0
        self._queue: list[tuple[int, int, Callable[..., object], tuple[Any, ...]]] = []
        self._sequence = 0
        self._stopped = False
        self.running: Loop | None = None
        """The loop that ran most recently."""

    def after(self, delay: int, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback in ``delay`` µs."""
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, callback, args))

    def advance(self, until: int, events: int) -> None:
        """Run until a time or a total number of events is reached."""
        queue = self._queue
        while not self._stopped and queue[0][0] <= until and self.events < events:
            self.now, _, callback, args = heappop(queue)
            callback(*args)
        if self.events < events and not self._stopped:
            self.now = until

    def stop(self) -> None:
        """Stop processing events."""
        self._stopped = True


class _Call(msgspec.Struct):
    """A cancellable callback, like asyncio's Handle."""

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
    """The event loop of one process. No callback runs after the loop has ended.

    :param rate: the speed of the node's clock.
    :param callbacks_per_turn: how many callbacks run in zero time. The loop then yields briefly,
        and new events queue up.
    """

    def __init__(
        self, clock: Clock, random: Random, *, rate: float, callbacks_per_turn: int
    ) -> None:
        self._clock = clock
        self._random = random.random
        self._per_second = SECOND / rate
        self._callbacks_per_turn = callbacks_per_turn
        self._ready: deque[_Call] = deque()
        self._yielding = False
        self.paused = False
        self.ended = False
        self.create_future = partial(asyncio.Future, loop=self)

    def submit(self, callback: Callable[..., object], *args: Any) -> None:
        """Run a callback for an external event, or queue it if the loop is busy."""
        if self.ended:
            return
        if self._yielding or self.paused:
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
        """Like SIGCONT: run everything that was queued during the pause."""
        self.paused = False
        if not self._yielding:
            self._continue()

    def _work(self) -> None:
        ready, left = self._ready, self._callbacks_per_turn
        while ready:
            if not left:
                self._yielding = True
                self._clock.after(int(self._random() * YIELD_MAX) + 1, self._continue)
                return
            left -= 1
            call = ready.popleft()
            if call.callback is not None:
                call.callback(*call.args)
                if self.ended or self.paused:
                    return

    def _continue(self) -> None:
        self._yielding = False
        if not (self.ended or self.paused):
            self._clock.running = self
            _set_running_loop(self)
            self._work()

    def _fire(self, call: _Call) -> None:
        if call.callback is None or self.ended:
            return
        self._clock.events += 1
        if self._yielding or self.paused:
            self._ready.append(call)  # it may still be cancelled
        else:
            self.submit(call.callback, *call.args)

    # The asyncio event loop interface.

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
        """Run the function on the loop. Services use the executor only for short, pure work."""
        done: asyncio.Future[Any] = self.create_future()
        self.call_soon(_resolve, done, function, args)
        return done

    get_debug = bool

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Ignore the error: tasks of an ended process are never finished."""


def _resolve(
    done: asyncio.Future[Any], function: Callable[..., object], args: tuple[Any, ...]
) -> None:
    if done.cancelled():
        return
    try:
        done.set_result(function(*args))
    except Exception as error:
        done.set_exception(error)
