"""Limits the audit records for denied reads, so that a looping client cannot fill the disk.

Each caller has a one-hour window that starts with a denied read. Within that window, the first
attempt for each method and resource is recorded immediately. Further attempts are counted. Each
count becomes one record when the window ends or when `DeniedReadLimiter.drain_counts` is called.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.audit import AuditEvent

HOUR_MS = 3_600_000
DISTINCT_MAX = 100
"""The (method, resource) pairs tracked per caller and hour. Further pairs share one counter."""

_Key = tuple[str, ...]
_OVERFLOW_KEY: _Key = ()


class DeniedReadLimiter:
    """Tracks each caller's denied reads in its current window. Memory per caller is bounded."""

    def __init__(self) -> None:
        self._windows: dict[str, _Window] = {}

    def add(self, event: AuditEvent) -> list[AuditEvent]:
        """Register a denied read and return the records that must be written now."""
        window = self._windows.get(event.principal)
        due: list[AuditEvent] = []
        if window is None or not 0 <= event.at_ms - window.since_ms < HOUR_MS:
            due = due if window is None else window.drain_counts()
            window = self._windows[event.principal] = _Window(event.at_ms)
        return [*due, event] if window.record_attempt(event) else due

    def drain_counts(self) -> list[AuditEvent]:
        """Return the counts as records and reset them. The current windows stay open."""
        return [event for window in self._windows.values() for event in window.drain_counts()]


class _Window:
    def __init__(self, since_ms: int) -> None:
        self.since_ms = since_ms
        self._seen: set[_Key] = set()
        self._repeats: dict[_Key, AuditEvent] = {}

    def record_attempt(self, event: AuditEvent) -> bool:
        """Return True if the attempt must be recorded now. Otherwise count the attempt."""
        key: _Key = (event.method, event.resource, event.tenant)
        if key not in self._seen:
            if len(self._seen) < DISTINCT_MAX:
                self._seen.add(key)
                return True
            key, event = _OVERFLOW_KEY, replace(event, resource="", tenant="")
        previous = self._repeats.get(key)
        self._repeats[key] = event if previous is None else replace(event, count=previous.count + 1)
        return False

    def drain_counts(self) -> list[AuditEvent]:
        repeats, self._repeats = self._repeats, {}
        return list(repeats.values())
