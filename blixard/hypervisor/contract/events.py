"""Queues level-triggered domain events for one consumer, merging duplicates.

At most one event per domain is pending, however slow the consumer is. Memory use therefore grows
with the number of domains and not with the number of changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from blixard.hypervisor.contract.backend import Event

RESYNC = Event(uuid="", resync=True)


class EventQueue:
    """Collects domains that changed and hands each to the consumer once.

    Not thread-safe: call all methods on the consumer's event loop.
    """

    def __init__(self) -> None:
        self._pending: dict[Event, None] = {}  # insertion order is delivery order
        self._changed = asyncio.Event()
        self._closed = False

    def put(self, event: Event) -> None:
        """Add an event unless it is already pending. Ignored after close()."""
        if self._closed:
            return
        if event.resync:
            self._pending.clear()  # a resync covers every pending event
        if RESYNC not in self._pending:
            self._pending[event] = None
        self._changed.set()

    def close(self) -> None:
        """End the iteration after the pending events have been delivered."""
        self._closed = True
        self._changed.set()

    async def __aiter__(self) -> AsyncIterator[Event]:
        while True:
            await self._changed.wait()
            while self._pending:
                event = next(iter(self._pending))
                del self._pending[event]
                yield event
            if self._closed:
                return
            self._changed.clear()
