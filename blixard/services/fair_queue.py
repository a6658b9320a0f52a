"""Queues calls per caller, so that a flood of calls from one caller does not delay others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext

from blixard.schema.methods import Effect, Kind
from blixard.services.base.call import Call

CONCURRENCY_PER_CALLER = {Effect.READ: 8, Effect.REPLICATED: 32}
"""Maximum number of concurrent calls per caller.

The limit for changes is higher because concurrent changes are written to the consensus log
together, which raises throughput. Running more reads concurrently would not raise throughput, and
would delay other callers.
"""

_LIMITED_PRINCIPAL_KINDS = frozenset({"token", "certificate", "link", "oidc"})


class FairQueue:
    """Keeps a queue for each principal, with separate queues for reads and changes."""

    def __init__(self) -> None:
        self._queues: dict[tuple[str, str, Effect], _CallerQueue] = {}

    def slot(self, call: Call) -> AbstractAsyncContextManager[None]:
        """Return a context manager that holds one of the caller's slots for the call.

        A call that is forwarded to another node keeps its slot on this node. Waiting calls get
        slots in FIFO order.
        """
        return self._hold_slot(call) if self._is_limited(call) else nullcontext()

    def _is_limited(self, call: Call) -> bool:
        """Return whether a call is subject to the limit.

        Calls of unbounded duration are exempt. So are calls that another node has forwarded here,
        which already hold a slot on that node. If a forwarded call needed a second slot, two nodes
        with full queues could wait for each other forever.
        """
        method, principal = call.method, call.principal
        return (
            principal.kind in _LIMITED_PRINCIPAL_KINDS
            and method.kind is Kind.UNARY
            and method.effect in CONCURRENCY_PER_CALLER
            and not method.waits
            and not call.entry_node
        )

    @asynccontextmanager
    async def _hold_slot(self, call: Call) -> AsyncIterator[None]:
        effect = call.method.effect
        key = (call.principal.kind, call.principal.name, effect)
        queue = self._queues.get(key)
        if queue is None:
            queue = self._queues[key] = _CallerQueue(CONCURRENCY_PER_CALLER[effect])
        queue.calls += 1
        try:
            async with queue.slots:
                yield
        finally:
            queue.calls -= 1
            if not queue.calls:
                del self._queues[key]


class _CallerQueue:
    """The queue of one caller. `calls` counts both running and waiting calls."""

    def __init__(self, concurrency: int) -> None:
        self.slots = asyncio.Semaphore(concurrency)
        self.calls = 0
