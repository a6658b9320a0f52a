"""Runs the source's probe for native TLS while the target is still preparing."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from blixard.aiokit.tasks import cancel_and_wait, spawn

T = TypeVar("T")

FRESH_SECONDS = 2.0
"""How long a result is used. The target does not reserve the probed ports meanwhile."""


class EarlyProbe(Generic[T]):
    """A probe that may start before its result is needed. Must be closed after `start`."""

    def __init__(self) -> None:
        self._task: asyncio.Task[T] | None = None
        self._ended_at = 0.0

    def start(self, probe: Callable[[], Awaitable[T]]) -> None:
        """Start the probe in the background."""

        async def run() -> T:
            result = await probe()
            self._ended_at = time.monotonic()
            return result

        # A failure is not lost: `result` raises it, or probes again.
        self._task = spawn(run(), name="migration probe", on_failure=lambda _: None)

    async def result(self, probe: Callable[[], Awaitable[T]]) -> T:
        """Return the early probe's result, at most once. Without a fresh result, call `probe`."""
        task, self._task = self._task, None
        if task is None:
            return await probe()
        is_fresh = self._ended_at and time.monotonic() - self._ended_at < FRESH_SECONDS
        return await (task if is_fresh or not task.done() else probe())

    async def close(self) -> None:
        """Cancel a probe whose result was never needed."""
        await cancel_and_wait(self._task)
