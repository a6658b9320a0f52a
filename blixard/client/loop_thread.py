"""Runs an event loop in a background thread, for the blocking client."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from concurrent.futures import Future
from contextlib import aclosing
from typing import Any, TypeAlias, TypeVar

T = TypeVar("T")

_Queue: TypeAlias = "asyncio.Queue[tuple[T] | Exception | None]"
"""A stream's items, each in a tuple, then None if the stream ended or its error if it failed."""

_READ_AHEAD = 16
"""Number of stream items that are read ahead of the consumer."""


class LoopThread:
    """Runs coroutines to completion on behalf of blocking callers. Usable from any thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._serve, name="blixard-client", daemon=True)
        self._thread.start()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and return its result. Cancel it if the waiting thread is interrupted.

        :raises RuntimeError: if the loop is closed.
        """
        if self._loop.is_closed():
            coroutine.close()
            raise RuntimeError("the client is closed")
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def iterate(self, make: Callable[[], AsyncGenerator[T, None]]) -> Generator[T, None, None]:
        """Yield the items of an async generator, which runs in a single task throughout.

        The task reads a few items ahead. Closing this generator cancels the task.
        """
        queue: _Queue[T] = asyncio.Queue(_READ_AHEAD)
        pump: Future[None] = asyncio.run_coroutine_threadsafe(_pump(make, queue), self._loop)
        try:
            while (item := self.run(queue.get())) is not None:
                if isinstance(item, Exception):
                    raise item
                yield item[0]
        finally:
            pump.cancel()

    def close(self) -> None:
        """Cancel the running tasks and stop the thread. Safe to call twice."""
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()

    def _serve(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop):
            self._loop.run_forever()


async def _pump(make: Callable[[], AsyncGenerator[T, None]], queue: _Queue[T]) -> None:
    try:
        async with aclosing(make()) as items:
            async for item in items:
                await queue.put((item,))
    except Exception as error:  # re-raised in the consuming thread
        await queue.put(error)
    else:
        await queue.put(None)
