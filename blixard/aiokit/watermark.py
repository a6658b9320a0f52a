"""Provides a monotonically increasing counter that tasks can wait on."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from operator import is_
from typing import Protocol, TypeAlias

WatchedValues: TypeAlias = Callable[[], tuple[object, ...]]
"""A function that returns the immutable objects that a caller of `Watermark.watch` depends on.

The objects are compared by identity. Every increase of the counter calls the function
synchronously, so it must be fast and must not raise.
"""


class Watch(Protocol):
    """The signature of `Watermark.watch`."""

    def __call__(self, watched: WatchedValues | None = None, /) -> AsyncIterator[int]: ...


class Watermark:
    """An integer that never decreases. Must be used from a single event loop.

    Waiters are level-triggered: a late or slow waiter sees the latest value, and no queue forms.
    """

    def __init__(self, value: int = 0) -> None:
        self._value = value
        self._closed = False
        # The first waiter creates this event. Each wake-up discards the event instead of clearing
        # it, because a waiter could miss an event that is set and then cleared.
        self._changed: asyncio.Event | None = None
        self._watchers: dict[asyncio.Future[None], tuple[WatchedValues, tuple[object, ...]]] = {}

    @property
    def value(self) -> int:
        """The current value."""
        return self._value

    def advance(self, value: int) -> None:
        """Increase the counter to ``value``. An equal or lower value changes nothing."""
        if value > self._value:
            self._value = value
            self._wake()

    def close(self) -> None:
        """Mark the value as final and wake all waiters."""
        self._closed = True
        self._wake()

    async def wait_for(self, value: int) -> bool:
        """Wait until the counter is at least ``value``. Return False if it is closed first."""
        while self._value < value and not self._closed:
            if self._changed is None:
                self._changed = asyncio.Event()
            await self._changed.wait()
        return self._value >= value

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """Yield the current value, and then the latest value after each increase.

        The iteration ends when the watermark is closed.

        If `watched` is given, an increase is yielded only if the result of `watched()` has also
        changed. This filter saves time, because calling `watched` is cheaper than waking a task
        that has nothing to do.
        """
        return self._watch_all() if watched is None else self._watch_values(watched)

    async def _watch_all(self) -> AsyncIterator[int]:
        last_value = self._value
        yield last_value
        while await self.wait_for(last_value + 1):
            last_value = self._value
            yield last_value

    async def _watch_values(self, watched: WatchedValues) -> AsyncIterator[int]:
        while True:
            value, last_values = self._value, watched()
            yield value
            while self._value == value or _are_identical(last_values, watched()):
                if self._closed:
                    return
                woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
                self._watchers[woken] = watched, last_values
                try:
                    await woken
                finally:
                    del self._watchers[woken]

    def _wake(self) -> None:
        changed, self._changed = self._changed, None
        if changed is not None:
            changed.set()
        for woken, (watched, last_values) in self._watchers.items():
            if (self._closed or not _are_identical(last_values, watched())) and not woken.done():
                woken.set_result(None)


def _are_identical(seen: tuple[object, ...], current: tuple[object, ...]) -> bool:
    return len(seen) == len(current) and all(map(is_, seen, current))
