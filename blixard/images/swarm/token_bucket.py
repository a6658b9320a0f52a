"""Limits the rate of piece requests with a token bucket. No I/O."""

from __future__ import annotations

BURST_SECONDS = 0.5


class TokenBucket:
    """A token bucket, counted in pieces, that saves unused tokens for up to `BURST_SECONDS`.

    A piece may be requested whenever the balance is not negative, even with less than one token.
    If a whole token were required, a very low rate would block all requests, because the bucket
    would be too small to hold one token.

    :param per_second: pieces per second, or None for no limit.
    """

    def __init__(self, per_second: float | None, now: float) -> None:
        self._per_second = per_second
        self._tokens = 0.0
        self._refilled_at = now

    def available(self, now: float) -> int | None:
        """Return how many pieces may be requested now, or None if there is no limit."""
        if self._per_second is None:
            return None
        gained = (now - self._refilled_at) * self._per_second
        self._tokens = min(self._tokens + gained, BURST_SECONDS * self._per_second)
        self._refilled_at = now
        return max(0, int(self._tokens) + 1) if self._tokens >= 0 else 0

    def take(self, pieces: int) -> None:
        """Consume tokens for requested pieces."""
        self._tokens -= pieces

    def refund(self, pieces: float) -> None:
        """Refund tokens, because the received pieces used less bandwidth than was charged."""
        self._tokens += pieces
