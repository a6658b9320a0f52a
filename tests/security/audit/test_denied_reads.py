"""Denied reads: all of them count, and few are written."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.audit import AuditEvent
from blixard.security.audit.denied_reads import DISTINCT_MAX, HOUR_MS, DeniedReadLimiter

LOOK = AuditEvent(principal="token:x", method="VmService/GetVmStatus", resource="vm/a", tenant="t")


def test_the_first_is_written_and_the_rest_counted() -> None:
    attempts = DeniedReadLimiter()
    assert attempts.add(LOOK) == [LOOK]
    for second in range(1, 1000):
        assert attempts.add(replace(LOOK, at_ms=second * 1000, caller=f"me{second}")) == []
    (rest,) = attempts.drain_counts()
    assert (rest.count, rest.at_ms, rest.resource) == (999, 999_000, "vm/a")
    assert attempts.drain_counts() == []
    assert attempts.add(replace(LOOK, at_ms=1_000_000)) == [], "the hour is not over"


def test_a_new_hour_begins_with_what_the_last_one_counted() -> None:
    attempts = DeniedReadLimiter()
    for at_ms in (0, 1, 2):
        attempts.add(replace(LOOK, at_ms=at_ms))
    later = replace(LOOK, at_ms=HOUR_MS)
    assert attempts.add(later) == [replace(LOOK, at_ms=2, count=2), later]


def test_names_without_end_do_not_fill_the_disk() -> None:
    attempts, written = DeniedReadLimiter(), 0
    for number in range(10 * DISTINCT_MAX):
        written += len(attempts.add(replace(LOOK, resource=f"vm/{number}")))
    assert written == DISTINCT_MAX
    (rest,) = attempts.drain_counts()
    assert (rest.count, rest.resource, rest.tenant) == (9 * DISTINCT_MAX, "", "")
    assert attempts.add(replace(LOOK, principal="token:y")) != [], "others have their own hour"
