"""Limits the audit records for denied reads, so that a looping client cannot fill the disk.

Within a caller's hour, the first attempt for each method and resource is recorded immediately.
Further attempts are counted. Each count becomes one record when the hour is over or when
`Attempts.counted` is called.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.audit import AuditEvent

HOUR_MS = 3_600_000
DISTINCT_MAX = 100
"""Distinct attempts tracked per caller and hour. Further attempts share one counter."""

_Key = tuple[str, ...]
_REST: _Key = ()


class Attempts:
    """Each caller's denied reads in its current hour. The number of callers bounds the memory."""

    def __init__(self) -> None:
        self._hours: dict[str, _Hour] = {}

    def take(self, event: AuditEvent) -> list[AuditEvent]:
        """Register a denied read and return the records that must be written now."""
        hour = self._hours.get(event.principal)
        due: list[AuditEvent] = []
        if hour is None or not 0 <= event.at_ms - hour.since_ms < HOUR_MS:
            due = due if hour is None else hour.counted()
            hour = self._hours[event.principal] = _Hour(event.at_ms)
        return [*due, event] if hour.first(event) else due

    def counted(self) -> list[AuditEvent]:
        """Return the counts as records and reset them. The current hours continue."""
        return [event for hour in self._hours.values() for event in hour.counted()]


class _Hour:
    def __init__(self, since_ms: int) -> None:
        self.since_ms = since_ms
        self._known: set[_Key] = set()
        self._more: dict[_Key, AuditEvent] = {}

    def first(self, event: AuditEvent) -> bool:
        """Return True if the attempt must be recorded now. Otherwise count the attempt."""
        key: _Key = (event.method, event.resource, event.tenant)
        if key not in self._known:
            if len(self._known) < DISTINCT_MAX:
                self._known.add(key)
                return True
            key, event = _REST, replace(event, resource="", tenant="")
        before = self._more.get(key)
        self._more[key] = event if before is None else replace(event, count=before.count + 1)
        return False

    def counted(self) -> list[AuditEvent]:
        more, self._more = self._more, {}
        return list(more.values())
