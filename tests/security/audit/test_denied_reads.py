"""Every denied read is counted, but only a limited number are written to the audit log."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.audit import AuditEvent
from blixard.security.audit.denied_reads import DISTINCT_MAX, HOUR_MS, DeniedReadLimiter

DENIED = AuditEvent(
    principal="token:x", method="VmService/GetVmStatus", resource="vm/a", tenant="t"
)


def test_first_denial_is_written_and_repeats_are_counted() -> None:
    limiter = DeniedReadLimiter()
    assert limiter.add(DENIED) == [DENIED]
    for second in range(1, 1000):
        assert limiter.add(replace(DENIED, at_ms=second * 1000, caller=f"me{second}")) == []
    (summary,) = limiter.drain_counts()
    assert (summary.count, summary.at_ms, summary.resource) == (999, 999_000, "vm/a")
    assert limiter.drain_counts() == []
    assert limiter.add(replace(DENIED, at_ms=1_000_000)) == [], "the hour is not over"


def test_new_hour_first_writes_the_count_of_the_previous_hour() -> None:
    limiter = DeniedReadLimiter()
    for at_ms in (0, 1, 2):
        limiter.add(replace(DENIED, at_ms=at_ms))
    later = replace(DENIED, at_ms=HOUR_MS)
    assert limiter.add(later) == [replace(DENIED, at_ms=2, count=2), later]


def test_distinct_resources_written_per_hour_are_limited() -> None:
    limiter, written = DeniedReadLimiter(), 0
    for number in range(10 * DISTINCT_MAX):
        written += len(limiter.add(replace(DENIED, resource=f"vm/{number}")))
    assert written == DISTINCT_MAX
    (summary,) = limiter.drain_counts()
    assert (summary.count, summary.resource, summary.tenant) == (9 * DISTINCT_MAX, "", "")
    assert limiter.add(replace(DENIED, principal="token:y")) != [], "each caller has its own limit"
