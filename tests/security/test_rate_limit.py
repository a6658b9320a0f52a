"""A caller has its burst, then its rate, and nobody else's."""

from __future__ import annotations

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.security import rate_limit
from blixard.security.principal import Principal
from blixard.security.rate_limit import RateLimiter

ONE, OTHER = (Principal(kind="token", name=name, role=Role.VIEWER) for name in ("one", "other"))


def served(limits: RateLimiter, who: Principal, now: float, calls: int = 100) -> int:
    """How many of so many calls at once are let through."""
    count = 0
    for _ in range(calls):
        try:
            limits.charge(who, now)
        except BlixardError:
            continue
        count += 1
    return count


def test_a_burst_then_the_rate() -> None:
    limits = RateLimiter(10, 20)
    assert served(limits, ONE, 0.0) == 20
    assert served(limits, OTHER, 0.0) == 20
    assert served(limits, ONE, 0.5) == 5
    assert served(limits, ONE, 1000.0) == 20


def test_a_refusal_says_when_to_come_back() -> None:
    limits = RateLimiter(4, 1)
    limits.charge(ONE, 0.0)
    with pytest.raises(BlixardError, match=r"token:one .* at most 4 calls a second") as caught:
        limits.charge(ONE, 0.125)
    assert (caught.value.code, caught.value.retry_after) == (Code.RESOURCE_EXHAUSTED, 0.125)
    limits.charge(ONE, 0.25)


def test_without_a_limit_nobody_is_counted() -> None:
    assert served(RateLimiter(0, 1), ONE, 0.0) == 100


def test_only_so_many_callers_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rate_limit, "CALLERS_MAX", 3)
    limits = RateLimiter(1, 1)
    for number in range(10):
        limits.charge(Principal(kind="token", name=str(number), role=None), 0.0)
    assert len(limits._buckets) == 3
