"""Limits the rate of piece requests with a token bucket. No I/O."""

from __future__ import annotations

BURST_SECONDS = 0.5


class Allowance:
    """A token bucket, counted in pieces, that saves unused tokens for up to `BURST_SECONDS`.

    A piece may be requested as soon as the earlier pieces are paid for, so even a very low rate
    makes progress.

    :param per_second: pieces per second, or None for no limit.
    """

    def __init__(self, per_second: float | None, now: float) -> None:
        self._per_second = per_second
        self._owned = 0.0
        self._counted_at = now

    def available(self, now: float) -> int | None:
        """Return how many pieces may be requested now, or None if there is no limit."""
        if self._per_second is None:
            return None
        gained = (now - self._counted_at) * self._per_second
        self._owned = min(self._owned + gained, BURST_SECONDS * self._per_second)
        self._counted_at = now
        return max(0, int(self._owned) + 1) if self._owned >= 0 else 0

    def take(self, pieces: int) -> None:
        """Consume tokens for requested pieces."""
        self._owned -= pieces

    def give_back(self, pieces: float) -> None:
        """Refund tokens for data that took fewer bytes on the network than its pieces contain."""
        self._owned += pieces
