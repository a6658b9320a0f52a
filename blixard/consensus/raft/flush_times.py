"""Measures how long a member's disk takes to make a batch of the log durable."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from statistics import median

STALL_SECONDS = 5.0
"""A single flush of this duration shows a slow disk. Shorter flushes count only if they recur."""


class FlushTimes:
    """The durations of the latest flushes. `on_flush` is called with each duration in seconds."""

    def __init__(self, now: Callable[[], float], on_flush: Callable[[float], None]) -> None:
        self._now = now
        self._on_flush = on_flush
        self._latest = deque([0.0] * 3, maxlen=3)
        self._began_at: float | None = None
        self._ended_at: float | None = None

    def begin(self, save: Callable[[], None]) -> Callable[[], None]:
        """Start a measurement, and return the call for the log thread.

        The thread reads the clock itself, so that a busy event loop does not look like a slow disk.
        """
        self._began_at, self._ended_at = self._now(), None

        def save_and_time() -> None:
            save()
            self._ended_at = self._now()

        return save_and_time

    def end(self) -> None:
        """End the measurement. A flush that has failed is not recorded."""
        if self._began_at is not None and self._ended_at is not None:
            self._latest.append(self._ended_at - self._began_at)
            self._on_flush(self._latest[-1])
        self._began_at = None

    @property
    def is_flushing(self) -> bool:
        """Whether a flush is in progress."""
        return self._began_at is not None

    @property
    def typical_seconds(self) -> float:
        """The median of the latest flushes, or the duration of a longer, stalled flush."""
        newest = self._latest[-1]
        if self._began_at is not None:
            newest = max(newest, (self._ended_at or self._now()) - self._began_at)
        return max(median(self._latest), newest if newest >= STALL_SECONDS else 0.0)
