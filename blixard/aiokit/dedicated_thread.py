"""Provides a dedicated thread for long blocking calls that can be interrupted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from blixard.aiokit.blocking import wait_until_done

T = TypeVar("T")


class DedicatedThread:
    """Runs one call at a time and always waits for the call to finish.

    Unlike the shared threads of `blixard.aiokit.blocking.in_thread`, this thread can wait for a
    slow peer without delaying other work. A cancelled caller interrupts the call instead of waiting
    for the peer.

    :param interrupt: makes the running call and all later calls fail immediately. Runs on the event
        loop and must not block.
    """

    def __init__(self, name: str, interrupt: Callable[[], None]) -> None:
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self._interrupt = interrupt

    async def run(self, call: Callable[[], T]) -> T:
        """Return the call's result. On cancellation, interrupt the call and wait for it to end."""
        future = asyncio.get_running_loop().run_in_executor(self._executor, call)
        cancelled = await wait_until_done(future, self._interrupt)
        if cancelled is not None:
            raise cancelled from future.exception()
        return future.result()

    def close(self) -> None:
        """Stop the thread. No call may be running."""
        self._executor.shutdown(wait=False)
