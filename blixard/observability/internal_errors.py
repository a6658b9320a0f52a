"""Counts a daemon's unexpected errors, and remembers the recent ones for the list of problems."""

from __future__ import annotations

import time

from prometheus_client import CollectorRegistry, Counter

from blixard.model.problem import INTERNAL_ERROR_MINUTES

SOURCES_MAX = 20


class InternalErrors:
    """Keeps only where an error occurred, because the text of an exception can contain a secret."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._count = Counter(
            "blixard_internal_errors_total",
            "Unexpected errors in calls, and in background tasks that then tried again.",
            registry=registry,
        )
        self._last_at: dict[str, float] = {}

    def record(self, source: str) -> None:
        """Record an error in the task or the method `source`."""
        self._count.inc()
        self._last_at.pop(source, None)
        self._last_at[source] = time.monotonic()
        if len(self._last_at) > SOURCES_MAX:
            del self._last_at[next(iter(self._last_at))]

    def recent_sources(self) -> tuple[str, ...]:
        """Return the tasks and methods that have had an error recently."""
        since = time.monotonic() - INTERNAL_ERROR_MINUTES * 60
        return tuple(source for source, at in self._last_at.items() if at > since)
