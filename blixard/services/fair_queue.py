"""Queues calls per caller, so that a flood of calls from one caller does not delay others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext

from blixard.schema.methods import Effect, Kind
from blixard.services.base.call import Call

AT_ONCE = {Effect.READ: 8, Effect.REPLICATED: 32}
"""Maximum number of concurrent calls per caller.

Concurrent changes share log writes, so they gain throughput. Concurrent reads gain nothing and
delay other callers.
"""

_COUNTED = frozenset({"token", "certificate"})


class Turns:
    """Keeps a queue for each principal, with separate queues for reads and changes."""

    def __init__(self) -> None:
        self._queues: dict[tuple[str, str, Effect], _Queue] = {}

    def turn(self, call: Call) -> AbstractAsyncContextManager[None]:
        """Return a context that holds a slot while the call runs on any node. Slots are FIFO."""
        return self._turn(call) if self._counts(call) else nullcontext()

    def _counts(self, call: Call) -> bool:
        """Return whether a call is subject to the limit.

        Calls of unbounded duration are exempt. So are forwarded calls, because two nodes with full
        queues could otherwise deadlock.
        """
        method, principal = call.method, call.principal
        return (
            principal.kind in _COUNTED
            and method.kind is Kind.UNARY
            and method.effect in AT_ONCE
            and not method.waits
            and not call.asked
        )

    @asynccontextmanager
    async def _turn(self, call: Call) -> AsyncIterator[None]:
        effect = call.method.effect
        key = (call.principal.kind, call.principal.name, effect)
        queue = self._queues.get(key)
        if queue is None:
            queue = self._queues[key] = _Queue(AT_ONCE[effect])
        queue.calls += 1
        try:
            async with queue.places:
                yield
        finally:
            queue.calls -= 1
            if not queue.calls:
                del self._queues[key]


class _Queue:
    """The queue of one caller. `calls` counts both running and waiting calls."""

    def __init__(self, at_once: int) -> None:
        self.places = asyncio.Semaphore(at_once)
        self.calls = 0
