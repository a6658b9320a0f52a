"""Adapts the timing of elections to slow disks. Pure: the driver passes in ticks and times.

None of these decisions affects safety. They only delay an election or start a leadership transfer.
"""

from __future__ import annotations

BACKOFF_FACTOR_MAX = 8


class ElectionBackoff:
    """Stops the election timer of a member that knows no leader, while votes are being flushed.

    An election takes one flush on the candidate and then one on each voter. The timer stops during
    this member's own flushes. The flushes of other members are not visible, so the wait doubles
    with each further term that has no leader.
    """

    def __init__(self, election_ticks: int, term: int) -> None:
        self._election_ticks = election_ticks
        self._term = term
        self._next_factor = 1
        self._ticks_to_skip = 0

    def skips_tick(self, term: int, *, has_leader: bool, is_flushing: bool) -> bool:
        """Return whether the core must not get the current tick."""
        if has_leader:
            self._term, self._next_factor, self._ticks_to_skip = term, 1, 0
            return False
        if term != self._term:
            self._term = term
            self._ticks_to_skip = (self._next_factor - 1) * self._election_ticks
            self._next_factor = min(2 * self._next_factor, BACKOFF_FACTOR_MAX)
        if is_flushing:
            return True
        if self._ticks_to_skip:
            self._ticks_to_skip -= 1
            return True
        return False


class LeaderStall:
    """Decides when a leader that is busy with one batch yields to faster voters.

    The other voters are faster if they commit entries without the leader in at most half the time.
    Otherwise the next leader would be just as slow, and the election would only cost time. A disk
    whose flushes are always slow gets a fifth of `stall_seconds`.
    """

    def __init__(self, stall_seconds: float) -> None:
        self._stall_seconds = stall_seconds
        self._busy_since = 0.0
        self._overtaken_after: float | None = None

    def should_yield(
        self, busy_since: float, now: float, *, flush_seconds: float, is_overtaken: bool
    ) -> bool:
        """Return whether to transfer leadership. Called on each tick while the leader is busy.

        :param flush_seconds: the typical duration of this member's flushes.
        :param is_overtaken: whether an entry is committed that the leader has not yet flushed.
        """
        if busy_since != self._busy_since:
            self._busy_since, self._overtaken_after = busy_since, None
        seconds = now - busy_since
        if is_overtaken and self._overtaken_after is None:
            self._overtaken_after = seconds
        if self._overtaken_after is None or seconds <= 2 * self._overtaken_after:
            return False
        slow_seconds = self._stall_seconds / 5
        return seconds > (slow_seconds if flush_seconds > slow_seconds else self._stall_seconds)
