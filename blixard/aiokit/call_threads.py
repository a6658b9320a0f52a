"""Runs blocking calls in daemon threads, which can be abandoned if a call never returns.

The standard executor joins its threads at interpreter exit, so one call into a hung libvirtd or
a hung mount would keep blixardd from exiting.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class CallThreads:
    """A fixed number of threads that take calls from one queue, in order.

    :param count: the maximum number of concurrent calls; further calls wait.
    """

    def __init__(self, name: str, count: int) -> None:
        self._queue: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = (
            queue.SimpleQueue()
        )
        self._count = count
        for index in range(count):
            threading.Thread(target=self._serve, name=f"{name}-{index}", daemon=True).start()

    def submit(self, function: Callable[[], T]) -> Future[T]:
        """Queue the function. It is skipped if the future is cancelled before it starts."""
        future: Future[T] = Future()
        self._queue.put((future, function))
        return future

    def stop(self) -> None:
        """Let each thread end after the calls queued so far; does not wait."""
        for _ in range(self._count):
            self._queue.put(None)

    def _serve(self) -> None:
        while (item := self._queue.get()) is not None:
            future, function = item
            if not future.set_running_or_notify_cancel():
                continue
            try:
                result = function()
            except BaseException as error:
                future.set_exception(error)
            else:
                future.set_result(result)
            # Drop these references, which would otherwise stay alive until the next call arrives.
            del item, future, function
