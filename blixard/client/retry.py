"""Decides whether and when a failed call is retried."""

from __future__ import annotations

from dataclasses import dataclass

from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect


@dataclass(frozen=True, kw_only=True)
class RetryPolicy:
    """The retry limits of a client: exponential backoff with jitter.

    Delays double from `first_delay` seconds up to `longest_delay`. Each delay is randomly shortened
    by up to half, so that clients that failed together do not retry together. The delays of one
    call add up to at most `budget` seconds.
    """

    attempts: int = 5
    first_delay: float = 0.1
    longest_delay: float = 5.0
    budget: float = 30.0

    def delay(
        self, effect: Effect, error: BlixardError, *, failures: int, waited: float, jitter: float
    ) -> float | None:
        """Return the seconds to wait before the next attempt, or None to give up.

        UNAVAILABLE is retried: either the call had no effect, or the cluster recognizes the retry
        by its request ID and returns the stored result. Calls that act on one node only (LOCAL) are
        never retried. Their results are not stored, so a retry would repeat the action.

        A rate-limited call with a `retry_after` is retried until the budget is spent, regardless of
        `attempts` (except that 1 disables all retries). Other clients with the same token share the
        rate limit, so the call may be refused many times in a row.

        :param failures: the number of failed attempts, including this one.
        :param waited: the seconds of delay already spent on this call.
        :param jitter: a random number in [0, 1).
        """
        rate_limited = error.code is Code.RESOURCE_EXHAUSTED and error.retry_after is not None
        if effect is Effect.LOCAL or not (rate_limited or error.code is Code.UNAVAILABLE):
            return None
        if failures >= self.attempts and not (rate_limited and self.attempts > 1):
            return None
        backoff = min(self.longest_delay, self.first_delay * 2.0 ** (failures - 1))
        delay = backoff * (1 - jitter / 2)
        if error.retry_after is not None:
            delay = max(delay, error.retry_after)
        return delay if waited + delay <= self.budget else None


NEVER = RetryPolicy(attempts=1)
"""A policy without retries, for callers that handle failures themselves."""
