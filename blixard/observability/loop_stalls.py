"""Counts the delays of a daemon's event loop, and keeps the long ones for the list of problems."""

from __future__ import annotations

import time
from collections import deque

from prometheus_client import CollectorRegistry, Histogram

from blixard.model.problem import STALL_MINUTES
from blixard.model.requests import LoopStall

STALLS_MAX = 20
_DELAY_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10)


class LoopStalls:
    """`delay` counts every probe of the loop."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.delay = Histogram(
            "blixard_event_loop_delay_seconds",
            "How late the daemon's event loop answered a probe. Heartbeats and lease renewals "
            "have the same delay.",
            buckets=_DELAY_SECONDS,
            registry=registry,
        )
        self._stalls: deque[tuple[float, LoopStall]] = deque(maxlen=STALLS_MAX)

    def record(self, stall: LoopStall) -> None:
        """Remember a stall that has just ended."""
        self._stalls.append((time.monotonic(), stall))

    def recent(self) -> tuple[LoopStall, ...]:
        """Return the recent stalls, oldest first."""
        since = time.monotonic() - STALL_MINUTES * 60
        return tuple(stall for at, stall in self._stalls if at > since)
