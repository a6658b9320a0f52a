"""Each caller has its own burst allowance and rate."""

from __future__ import annotations

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.security import rate_limit
from blixard.security.principal import Principal
from blixard.security.rate_limit import RateLimiter

CALLER, OTHER = (Principal(kind="token", name=name, role=Role.VIEWER) for name in ("one", "other"))


def count_allowed(limiter: RateLimiter, principal: Principal, now: float, calls: int = 100) -> int:
    """Return how many of `calls` simultaneous calls are allowed."""
    count = 0
    for _ in range(calls):
        try:
            limiter.charge(principal, now)
        except BlixardError:
            continue
        count += 1
    return count


def test_burst_is_allowed_and_then_the_rate_applies() -> None:
    limiter = RateLimiter(10, 20)
    assert count_allowed(limiter, CALLER, 0.0) == 20
    assert count_allowed(limiter, OTHER, 0.0) == 20
    assert count_allowed(limiter, CALLER, 0.5) == 5
    assert count_allowed(limiter, CALLER, 1000.0) == 20


def test_rejection_includes_the_retry_delay() -> None:
    limiter = RateLimiter(4, 1)
    limiter.charge(CALLER, 0.0)
    with pytest.raises(
        BlixardError, match=r"token:one .* rate limit of 4 calls per second"
    ) as caught:
        limiter.charge(CALLER, 0.125)
    assert (caught.value.code, caught.value.retry_after) == (Code.RESOURCE_EXHAUSTED, 0.125)
    limiter.charge(CALLER, 0.25)


def test_rate_of_zero_disables_the_limit() -> None:
    assert count_allowed(RateLimiter(0, 1), CALLER, 0.0) == 100


def test_number_of_tracked_callers_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rate_limit, "CALLERS_MAX", 3)
    limiter = RateLimiter(1, 1)
    for number in range(10):
        limiter.charge(Principal(kind="token", name=str(number), role=None), 0.0)
    assert len(limiter._buckets) == 3
