"""Limits the audit records for denied reads, so that a looping client cannot fill the disk.

Within a caller's hour, the first attempt for each method and resource is recorded immediately.
Further attempts are counted. Each count becomes one record when the hour is over or when
`DeniedReadLimiter.drain_counts` is called.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.audit import AuditEvent

HOUR_MS = 3_600_000
DISTINCT_MAX = 100
"""Distinct attempts tracked per caller and hour. Further attempts share one counter."""

_Key = tuple[str, ...]
_OVERFLOW_KEY: _Key = ()


class DeniedReadLimiter:
    """Each caller's denied reads in its current hour. The number of callers bounds the memory."""

    def __init__(self) -> None:
        self._windows: dict[str, _Window] = {}

    def add(self, event: AuditEvent) -> list[AuditEvent]:
        """Register a denied read and return the records that must be written now."""
        hour = self._windows.get(event.principal)
        due: list[AuditEvent] = []
        if hour is None or not 0 <= event.at_ms - hour.since_ms < HOUR_MS:
            due = due if hour is None else hour.drain_counts()
            hour = self._windows[event.principal] = _Window(event.at_ms)
        return [*due, event] if hour.record_attempt(event) else due

    def drain_counts(self) -> list[AuditEvent]:
        """Return the counts as records and reset them. The current hours continue."""
        return [event for hour in self._windows.values() for event in hour.drain_counts()]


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
        before = self._repeats.get(key)
        self._repeats[key] = event if before is None else replace(event, count=before.count + 1)
        return False

    def drain_counts(self) -> list[AuditEvent]:
        more, self._repeats = self._repeats, {}
        return list(more.values())
