"""A number that only grows, and the tasks that wait for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from operator import is_
from typing import Protocol, TypeAlias

Minded: TypeAlias = Callable[[], tuple[object, ...]]
"""Gives the frozen values that a watcher minds. The very same object has not changed.

It is called at each change, by whoever makes that: so it is quick and raises nothing.
"""


class Watch(Protocol):
    """As `Watermark.watch`."""

    def __call__(self, minded: Minded | None = None, /) -> AsyncIterator[int]: ...


class Watermark:
    """An integer that only grows, until it is closed. For one event loop.

    Waiters are woken by level, not by event: whoever comes late or is slow sees the newest value
    and no queue forms.
    """

    def __init__(self, value: int = 0) -> None:
        self._value = value
        self._closed = False
        # Made by who waits first. Each generation has its own: one that is set and cleared could be
        # missed.
        self._changed: asyncio.Event | None = None
        self._minding: dict[asyncio.Future[None], tuple[Minded, tuple[object, ...]]] = {}

    @property
    def value(self) -> int:
        """The value now."""
        return self._value

    def advance(self, value: int) -> None:
        """Raise the value; an equal or lower one changes nothing."""
        if value > self._value:
            self._value = value
            self._wake()

    def close(self) -> None:
        """Say that the value will not grow any more."""
        self._closed = True
        self._wake()

    async def reach(self, value: int) -> bool:
        """Wait for at least ``value``; False when closed before that."""
        while self._value < value and not self._closed:
            if self._changed is None:
                self._changed = asyncio.Event()
            await self._changed.wait()
        return self._value >= value

    def watch(self, minded: Minded | None = None) -> AsyncIterator[int]:
        """The value now, then each time it has grown since the last one given, until closed.

        With `minded`, only where that has changed as well: to ask is cheaper than to wake a task.
        """
        return self._all() if minded is None else self._some(minded)

    async def _all(self) -> AsyncIterator[int]:
        seen = self._value
        yield seen
        while await self.reach(seen + 1):
            seen = self._value
            yield seen

    async def _some(self, minded: Minded) -> AsyncIterator[int]:
        while True:
            value, seen = self._value, minded()
            yield value
            while self._value == value or _same(seen, minded()):
                if self._closed:
                    return
                woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
                self._minding[woken] = minded, seen
                try:
                    await woken
                finally:
                    del self._minding[woken]

    def _wake(self) -> None:
        changed, self._changed = self._changed, None
        if changed is not None:
            changed.set()
        for woken, (minded, seen) in self._minding.items():
            if (self._closed or not _same(seen, minded())) and not woken.done():
                woken.set_result(None)


def _same(seen: tuple[object, ...], now: tuple[object, ...]) -> bool:
    return len(seen) == len(now) and all(map(is_, seen, now))
