"""Limits each caller's call rate with a token bucket. Does no I/O."""

from __future__ import annotations

from collections import OrderedDict

from blixard.model.errors import BlixardError, Code
from blixard.security.principal import Principal

CALLERS_MAX = 10_000
"""Maximum number of tracked callers. The least recently active caller is evicted first."""


class RateLimiter:
    """Token buckets, keyed by the caller's kind and name.

    :param per_second: the sustained call rate. 0 disables the limit.
    :param burst: the number of calls that an idle caller may make at once.
    """

    def __init__(self, per_second: int, burst: int) -> None:
        self._per_second = per_second
        self._burst = float(max(burst, 1))
        self._buckets: OrderedDict[tuple[str, str], tuple[float, float]] = OrderedDict()

    def refund(self, principal: Principal) -> None:
        """Take back the charge for one call."""
        key = (principal.kind, principal.name)
        if (bucket := self._buckets.get(key)) is not None:
            self._buckets[key] = (bucket[0] + 1, bucket[1])

    def charge(self, principal: Principal, now: float) -> None:
        """Charge one call to the principal.

        :param now: seconds on a monotonic clock.
        :raises BlixardError: RESOURCE_EXHAUSTED, with the time after which to retry.
        """
        if not self._per_second:
            return
        key = (principal.kind, principal.name)
        tokens, updated_at = self._buckets.pop(key, (self._burst, now))
        tokens = min(self._burst, tokens + (now - updated_at) * self._per_second)
        allowed = tokens >= 1
        self._buckets[key] = (tokens - 1 if allowed else tokens, now)
        if len(self._buckets) > CALLERS_MAX:
            self._buckets.popitem(last=False)
        if not allowed:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"{principal.describe()} exceeded the rate limit of {self._per_second} calls per "
                "second (limits.calls_per_second)",
                retry_after=(1 - tokens) / self._per_second,
            )
