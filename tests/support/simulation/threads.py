"""Simulated threads: greenlets that the virtual loop schedules, and that block in virtual time."""

from __future__ import annotations

import asyncio
import queue
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import nullcontext
from contextvars import copy_context
from typing import Any, TypeVar

from greenlet import getcurrent, greenlet

from blixard.aiokit.wakeup import resolve_future
from tests.support.simulation.loop import run_into, running_loop

T = TypeVar("T")

_blocked: set[greenlet] = set()
"""Garbage collection would run the `finally` blocks of a killed process's threads."""


class Thread:
    """Replaces `threading.Thread`."""

    def __init__(self, target: Callable[..., object], args: tuple[Any, ...] = (), **_: Any) -> None:
        self._target, self._args = target, args

    def start(self) -> None:
        running_loop().call_soon(self.start_now)

    def start_now(self) -> None:
        """Run the thread until it ends or blocks."""
        thread = greenlet(self._target)
        thread.gr_context = copy_context()
        thread.switch(*self._args)


def in_thread(function: Callable[..., T], *args: Any) -> asyncio.Future[T]:
    """Run blocking code in a simulated thread."""
    future = running_loop().create_future()
    Thread(run_into, (future, function, *args)).start()
    return future


def can_block() -> bool:
    """Return whether the caller runs in a simulated thread."""
    return getcurrent().parent is not None


def wait(future: asyncio.Future[T]) -> T:
    """Block the current simulated thread until a future is done."""
    thread = getcurrent()

    def resume(_: object) -> None:
        thread.parent = getcurrent()
        thread.switch()

    future.add_done_callback(resume)
    _blocked.add(thread)
    thread.parent.switch()
    _blocked.remove(thread)
    return future.result()


def run(work: Coroutine[Any, Any, T]) -> T:
    """Block the current simulated thread until a coroutine has returned."""
    return wait(running_loop().create_task(work))


def sleep(seconds: float) -> None:
    """Block the current simulated thread."""
    future = running_loop().create_future()
    running_loop().call_later(seconds, future.set_result, None)
    wait(future)


class SimpleQueue:
    """Replaces `queue.SimpleQueue` for one consumer."""

    def __init__(self) -> None:
        self._items: deque[object] = deque()
        self._arrival = running_loop().create_future()

    def put(self, item: object) -> None:
        self._items.append(item)
        resolve_future(self._arrival, None, None)

    def get(self, timeout: float) -> object:
        if not self._items:
            loop = running_loop()
            self._arrival = loop.create_future()
            timer = loop.call_later(timeout, resolve_future, self._arrival, None, queue.Empty())
            wait(self._arrival)
            timer.cancel()
        return self._items.popleft()


class Condition(nullcontext[None]):
    """Replaces `threading.Condition` for waiters that check their condition after each wakeup."""

    def wait(self, timeout: float) -> None:
        sleep(timeout / 10)

    def notify_all(self) -> None:
        pass


class CallThreads:
    """Replaces `blixard.aiokit.call_threads.CallThreads` for calls that do not block."""

    def __init__(self, name: str, count: int) -> None:
        pass

    def submit(self, function: Callable[[], T]) -> Future[T]:
        future: Any = Future()
        run_into(future, function)
        return future

    def stop(self) -> None:
        pass


class LoopThread:
    """Replaces the loop thread of the blocking client, which then works in simulated threads."""

    run = staticmethod(run)

    def close(self) -> None:
        pass

    def iterate(self, make: Callable[[], AsyncGenerator[T, None]]) -> Iterator[T]:
        async def collect() -> list[T]:
            return [item async for item in make()]

        return iter(run(collect()))
