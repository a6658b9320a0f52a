"""An event loop in virtual time, on which several simulated processes run.

A callback belongs to the process in whose context it was scheduled. A process can therefore be
paused or killed between any two callbacks, and a killed process runs none of its cleanup code.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Any, TypeVar, cast

import msgspec

from blixard.aiokit.wakeup import resolve_future

T = TypeVar("T")
CALLBACK_SECONDS = 1e-6
"""Each callback takes time, so that code which polls the clock makes progress."""


class Process:
    """A simulated process. `host` is the name of its host, or '' outside the cluster."""

    def __init__(self, host: str = "") -> None:
        self.host = host
        self.is_paused = self.has_ended = False
        self.on_end: list[Callable[[], object]] = []
        self.held_back: list[_Callback] = []
        self.countdown = 0
        """The number of callbacks after which the process pauses, or 0."""
        self.on_pause: Callable[[], object] = lambda: None
        self.context = Context()
        self.context.run(_process.set, self)

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a coroutine in this process."""
        return running_loop().create_task(work, context=self.context.copy())

    def call_later(self, delay: float, callback: Callable[..., object], *args: Any) -> None:
        """Run a callback in this process."""
        loop = running_loop()
        loop.call_at(loop.now + delay, callback, *args, context=self.context)

    def pause_after(self, callbacks: int) -> asyncio.Future[None]:
        """Stop the process, like SIGSTOP, after it has run this many further callbacks."""
        paused = running_loop().create_future()
        self.countdown, self.on_pause = callbacks, lambda: paused.set_result(None)
        return paused

    def resume(self) -> None:
        """Continue after a pause, like SIGCONT."""
        if not self.has_ended:
            self.is_paused = False
            running_loop().ready.extend(self.held_back)
            self.held_back.clear()

    def end(self) -> None:
        """End the process at once, like SIGKILL."""
        if not self.has_ended:
            self.is_paused = self.has_ended = True
            # Garbage collection would run the `finally` blocks of the tasks.
            running_loop().ended[self] = [t for t in asyncio.all_tasks() if t.process is self]
            for callback in self.on_end:
                callback()


_process: ContextVar[Process] = ContextVar("process")
OUTSIDE = Process()
"""The test itself, and its clients."""

is_atomic = ContextVar("is_atomic", default=False)
"""Whether calls into threads return without letting another task run."""


def current_process() -> Process:
    """Return the process whose code is running."""
    return _process.get(OUTSIDE)


class _Callback(msgspec.Struct):
    function: Callable[..., object] | None
    args: tuple[Any, ...]
    context: Context
    due: float = 0.0

    def cancel(self) -> None:
        self.function, self.args = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def when(self) -> float:
        return self.due


class _Task(asyncio.Task[Any]):
    """A task whose position in a set does not depend on its memory address."""

    def __init__(self, work: Coroutine[Any, Any, Any], loop: VirtualLoop, **options: Any) -> None:
        context = options.get("context")
        self.process = current_process() if context is None else context.get(_process, OUTSIDE)
        self._number = next(loop.numbers)
        super().__init__(work, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number


class VirtualLoop(asyncio.BaseEventLoop):
    """A loop without IO, whose clock jumps to the next timer. `random` decides every delay."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__()
        self.now = 1000.0
        self.random = Random(f"loop {seed}")
        self.thread_delay_probability = 0.1
        self.numbers = count()
        self.ready: deque[_Callback] = deque()
        self.ended: dict[Process, list[asyncio.Task[Any]]] = {}
        self._timers: list[tuple[float, int, _Callback]] = []

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        scheduled = _Callback(callback, args, copy_context() if context is None else context)
        self.ready.append(scheduled)
        return scheduled

    call_soon_threadsafe = call_soon
    get_debug = bool

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
        timer = _Callback(callback, args, copy_context() if context is None else context, when)
        heappush(self._timers, (when, next(self.numbers), timer))
        return timer

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:
        return self.call_at(self.now + delay, callback, *args, context=context)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        return _Task(coro, self, **options)

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> asyncio.Future[Any]:
        """Run the function on the loop. Some calls are delayed, so that other tasks overtake."""
        future = self.create_future()
        if self.random.random() < self.thread_delay_probability and not is_atomic.get():
            self.call_later(self.random.random() ** 4 / 50, run_into, future, func, *args)
        else:
            run_into(future, func, *args)
        return future

    def add_reader(self, *_: Any) -> None:
        """Do nothing, because events of the real kernel would make a run unrepeatable."""

    remove_reader = add_reader

    async def sock_sendall(self, sock: Any, data: Any) -> None:
        await sock.send_all(data)

    async def sock_recv_into(self, sock: Any, buf: Any) -> int:
        return await sock.receive_into(buf)

    async def finish_ended_processes(self) -> None:
        """Let the tasks of ended processes clean up, so that the loop can be closed."""
        for process, tasks in self.ended.items():
            process.has_ended = False
            process.resume()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _run_once(self) -> None:
        ready, timers = self.ready, self._timers
        while not self._stopping:
            if not ready:
                assert timers, "deadlock: every task waits, and no timer is set"
                self.now = max(self.now, timers[0][0])
            while timers and timers[0][0] <= self.now:
                ready.append(heappop(timers)[2])
            for _ in range(len(ready)):
                callback = ready.popleft()
                if callback.function is None:
                    continue
                process = callback.context.get(_process, OUTSIDE)
                if process.is_paused:
                    process.held_back.append(callback)
                    continue
                self.now += CALLBACK_SECONDS
                callback.context.run(callback.function, *callback.args)
                if process.countdown:
                    process.countdown -= 1
                    if not process.countdown:
                        process.is_paused = True
                        process.on_pause()


running_loop = cast("Callable[[], VirtualLoop]", asyncio.get_running_loop)


def run_into(future: asyncio.Future[Any], function: Callable[..., object], *args: Any) -> None:
    """Call a function, and pass its result or its error to a future."""
    try:
        result = function(*args)
    except Exception as error:
        resolve_future(future, None, error)
    else:
        resolve_future(future, result, None)
