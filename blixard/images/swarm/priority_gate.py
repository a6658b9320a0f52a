"""Prioritises the transfers that share a node's outgoing bandwidth. No I/O."""

from __future__ import annotations

import math

from blixard.model.transfer import Priority

_RANKS = {priority: rank for rank, priority in enumerate(Priority, 1)}
URGENT = 0
"""The rank of urgent requests, for which a guest is waiting."""
QUIET_SECONDS = 0.2
"""A transfer may send once no higher-priority transfer has sent for this long."""
DELAY_SECONDS_MAX = 1.0
"""The maximum delay per piece of an image, so that low-priority transfers do not starve."""


def priority_rank(priority: Priority) -> int:
    """Return the rank of a priority. A lower rank goes first."""
    return _RANKS[priority]


class PriorityGate:
    """Tracks when each rank last sent data. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._sent_at = [-math.inf] * (len(_RANKS) + 1)

    def delay_seconds(self, rank: int, since: float, now: float) -> float:
        """Return how much longer to wait before sending, or 0 to send now.

        :param since: the time at which this piece began to wait.
        """
        free_at = min(
            max(self._sent_at[:rank], default=-math.inf) + QUIET_SECONDS, since + DELAY_SECONDS_MAX
        )
        return max(0.0, free_at - now)

    def record_send(self, rank: int, now: float) -> None:
        """Record that a piece of this rank is being sent."""
        self._sent_at[rank] = now
