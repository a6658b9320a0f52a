"""Keeps the work of requests from delaying the other tasks of an event loop.

asyncio runs all ready tasks before it looks at timers and sockets again, so a burst of requests
would delay a heartbeat by the sum of their costs. `paced` bounds that sum. A single step (the code
between two suspensions) cannot be interrupted, so a long computation must go through `compute`.
"""

from __future__ import annotations

import asyncio
import time
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from functools import cached_property, partial
from time import thread_time
from typing import Any, ParamSpec, TypeVar
from weakref import WeakKeyDictionary

from blixard.aiokit.turn_queue import TurnQueue, Work

T = TypeVar("T")
P = ParamSpec("P")

SLICE_SECONDS = 0.01
"""After steps of this total duration, paced work pauses until the other tasks have caught up."""

SWITCH_INTERVAL_SECONDS = 0.0002
"""For `sys.setswitchinterval`: how long the loop waits for the GIL while a thread computes.

The loop releases the GIL in every system call. With Python's default of 5 ms, an iteration that
writes to 200 sockets could take a second.
"""

_QUIET_ITERATIONS = 12
"""A pause lasts until no urgent message has arrived in this many iterations of the loop.

gRPC needs several iterations for each message of a stream. With a slice in every iteration, a node
would read Raft's messages more slowly than they arrive.
"""
_PAUSE_ITERATIONS_MAX = 500
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.001, 0.05
_WAKE_AT_ONCE = 16
_STEP_CHARGE_MAX, _COMPUTE_CHARGE_MAX = 0.03, 1.0
"""The most seconds that one turn costs its caller.

A longer turn has usually met a garbage collection, or has computed a result that others share.
"""

# More threads would add no throughput under the GIL, and would lengthen the loop's waits.
_interactive_thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="compute")
_bulk_thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="bulk compute")


_BACKGROUND = Work()
_current_work = ContextVar("current_work", default=_BACKGROUND)


class _Worker:
    """Gives a thread to one computation at a time, with the callers taking turns."""

    def __init__(self, thread: ThreadPoolExecutor) -> None:
        self.queue = TurnQueue()
        self._thread, self._is_busy = thread, False

    async def run(self, function: Callable[[], T]) -> T:
        work, clock = _current_work.get(), running_clock()
        try:
            if self.queue or not self._try_acquire():
                await self.queue.wait(work, self._try_acquire)
            began_at = clock()
            try:
                return await asyncio.get_running_loop().run_in_executor(self._thread, function)
            finally:
                self._is_busy = False
                self.queue.charge(work, min(clock() - began_at, _COMPUTE_CHARGE_MAX))
        finally:
            # A task that is cancelled just after its wake-up must pass its turn on as well.
            if not self._is_busy:
                self.queue.wake(1)

    def _try_acquire(self) -> bool:
        was_free, self._is_busy = not self._is_busy, True
        return was_free


class Pacer:
    """The queues of one event loop. `running` is the work whose step is executing, if any."""

    def __init__(self) -> None:
        self.running: Work | None = None
        self._steps = TurnQueue()
        self._just_finished: object = None
        self._finished_at = self._slice_began_at = self._used_seconds = 0.0
        self._quiet_iterations = 0
        self.interactive, self.bulk = _Worker(_interactive_thread), _Worker(_bulk_thread)

    @cached_property
    def background(self) -> Pacer:
        """The pacer of `paced_in_background`."""
        return Pacer()

    def backlog_seconds(self) -> float:
        """Return how long the oldest queued work has been waiting for the processor."""
        queues = (self._steps, self.interactive.queue, self.bulk.queue)
        return max(queue.longest_wait_seconds() for queue in queues)

    @types.coroutine
    def run_steps(self, coroutine: Coroutine[Any, Any, T], work: Work) -> Generator[Any, None, T]:
        """Drive `coroutine` as ``await`` does, but wait for a time slice before each step."""
        error: BaseException | None = None
        clock, task = running_clock(), asyncio.current_task()
        # A stream paces each item separately, and must not queue again for every item. In return,
        # the time for sending the previous item counts against the slice.
        if keeps_turn := task is not None and self._just_finished is task:
            self._charge(self._finished_at, clock())
        while True:
            is_cancelled = error is not None and not isinstance(error, Exception)
            has_turn, keeps_turn = keeps_turn or not self._steps, False
            if not is_cancelled and not (has_turn and self._try_step()):
                try:
                    yield from self._steps.wait(work, self._try_step).__await__()
                except BaseException as interruption:
                    error = interruption
            token, self.running, began_at = _current_work.set(work), work, clock()
            cpu_before = thread_time()
            try:
                awaited = coroutine.send(None) if error is None else coroutine.throw(error)
            except StopIteration as end:
                if not is_cancelled:
                    self._keep_turn_for_this_iteration(task, clock())
                result: T = end.value
                return result
            finally:
                error = self.running = None
                _current_work.reset(token)
                if not is_cancelled:  # A coroutine can be closed after its loop has ended.
                    # The caller does not pay for the time in which other threads have run.
                    now, cpu_seconds = clock(), thread_time() - cpu_before
                    self._steps.charge(work, min(now - began_at, cpu_seconds, _STEP_CHARGE_MAX))
                    self._charge(began_at, now)
            try:
                yield awaited
            except BaseException as thrown:
                error = thrown

    def give_way(self) -> None:
        """Prolong the current pause, because an urgent message has arrived and more may follow."""
        self._quiet_iterations = self.background._quiet_iterations = 0

    def _keep_turn_for_this_iteration(self, task: object, now: float) -> None:
        if self._just_finished is None:
            asyncio.get_running_loop().call_soon(self._end_turn)
        self._just_finished, self._finished_at = task, now

    def _end_turn(self) -> None:
        self._just_finished = None

    def _try_step(self) -> bool:
        return self._used_seconds < SLICE_SECONDS

    def _charge(self, began_at: float, now: float) -> None:
        """Count a step against the slice, and begin the pause if the slice is used up."""
        if not self._try_step():
            return  # Paced work within this step has begun the pause.
        if not self._used_seconds:
            self._slice_began_at = began_at
        self._used_seconds += now - began_at
        if self._try_step():
            return
        # The other tasks get as much time as the last step has overdrawn, unless they have had it.
        granted = now - self._slice_began_at - self._used_seconds
        owed = _PAUSE_SECONDS_MIN + self._used_seconds - SLICE_SECONDS - granted
        self._quiet_iterations = 0
        seconds = min(owed, _PAUSE_SECONDS_MAX)
        loop = asyncio.get_running_loop()
        loop.call_later(seconds, self._end_pause_if_quiet, _PAUSE_ITERATIONS_MAX)

    def _end_pause_if_quiet(self, iterations_left: int) -> None:
        self._quiet_iterations += 1
        if iterations_left and self._quiet_iterations < _QUIET_ITERATIONS:
            asyncio.get_running_loop().call_soon(self._end_pause_if_quiet, iterations_left - 1)
        else:
            self._used_seconds = 0.0
            self._wake_steps()

    def _wake_steps(self) -> None:
        if self._steps and self._try_step():
            self._steps.wake(_WAKE_AT_ONCE)
            asyncio.get_running_loop().call_soon(self._wake_steps)


_pacers: WeakKeyDictionary[asyncio.AbstractEventLoop, Pacer] = WeakKeyDictionary()


def running_clock() -> Callable[[], float]:
    """Return a clock for time slices.

    The loop's clock keeps simulations deterministic, but uvloop updates its clock only once per
    iteration.
    """
    loop = asyncio.get_running_loop()
    return time.monotonic if type(loop).__module__.startswith("uvloop") else loop.time


def current_pacer() -> Pacer:
    """Return the pacer of the running loop."""
    loop = asyncio.get_running_loop()
    if (pacer := _pacers.get(loop)) is None:
        pacer = _pacers[loop] = Pacer()
    return pacer


async def paced(coroutine: Coroutine[Any, Any, T], work: Work | None = None) -> T:
    """Await `coroutine`, whose steps share their time slices with all paced work.

    Tasks that the coroutine starts are not paced, because some of them outlive the request and
    carry heartbeats. To pace such a task as a part of its request, call `paced` without `work`.
    """
    return await current_pacer().run_steps(coroutine, work or _current_work.get())


async def paced_in_background(coroutine: Coroutine[Any, Any, T]) -> T:
    """Like `paced`, for a control loop's tasks. Their slices are separate from those of requests.

    In a shared queue, a flood of requests would delay replication and the starts after a failover.
    """
    return await current_pacer().background.run_steps(coroutine, _BACKGROUND)


async def in_slices(items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items, and end the step whenever it has lasted for a time slice.

    With a step for each item, a long loop would wait for hundreds of turns on a busy node.
    """
    clock = running_clock()
    slice_ends_at = clock() + SLICE_SECONDS
    for item in items:
        yield item
        if clock() >= slice_ends_at:
            await asyncio.sleep(0)
            slice_ends_at = clock() + SLICE_SECONDS


async def compute(function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a long computation on immutable values outside the loop.

    All computations share one thread, so `function` must not wait for a network or a mount. If the
    caller is cancelled, a computation that has begun still runs to its end.
    """
    return await current_pacer().interactive.run(partial(function, *args, **kwargs))


async def compute_in_bulk(function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Like `compute`, for work that can take seconds and must not delay a status or a list."""
    return await current_pacer().bulk.run(partial(function, *args, **kwargs))
