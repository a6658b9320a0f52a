"""Ends open-ended calls when the node shuts down."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from blixard.model.errors import BlixardError, Code


class ShutdownSignal:
    """Interrupts the work inside `interruptible` blocks when `stop` is called.

    Work outside such a block is allowed to finish.
    """

    def __init__(self) -> None:
        self._waits: set[asyncio.Timeout] = set()
        self._stopped = False

    def stop(self) -> None:
        """End all current and future waits with UNAVAILABLE."""
        self._stopped = True
        now = asyncio.get_running_loop().time()
        for timeout in self._waits:
            if timeout.when() is None:
                timeout.reschedule(now)

    @asynccontextmanager
    async def interruptible(self) -> AsyncIterator[None]:
        """Enclose an open-ended wait.

        :raises BlixardError: UNAVAILABLE once the node stops.
        """
        now = asyncio.get_running_loop().time()
        timeout = asyncio.timeout_at(now if self._stopped else None)
        try:
            async with timeout:
                self._waits.add(timeout)
                yield
        except TimeoutError as error:
            if not timeout.expired():
                raise
            raise BlixardError(
                Code.UNAVAILABLE, "this node is stopping", retry_after=1.0
            ) from error
        finally:
            self._waits.discard(timeout)
