"""Stops freezing a guest's file systems for a while after a slow or failed freeze. No I/O.

A guest cannot write to its disks during a freeze. Each replication run can freeze the guest.
Without a backoff, a guest whose freeze hook takes longer than the replication interval would be
frozen again as soon as it is thawed, and would be stalled almost all the time.
"""

from __future__ import annotations

from typing import NamedTuple

SLOW_SECONDS = 10.0
"""A freeze that takes longer counts as slow. Windows' Volume Shadow Copy has the same limit."""
FIRST_PAUSE_SECONDS = 600
LONGEST_PAUSE_SECONDS = 6 * 3600
"""The longest suspension. It is less than a day, so that each daily backup attempts a freeze."""

FREEZE_FAILED = "the guest agent failed to freeze the file systems"
THAW_FAILED = "the guest agent failed to thaw the file systems"


class _Pause(NamedTuple):
    seconds: int
    until: float
    reason: str


def slow_freeze_problem(seconds: float) -> str:
    """Return the problem text for a freeze that took `seconds`; '' if that is acceptable."""
    if seconds <= SLOW_SECONDS:
        return ""
    return f"the guest agent took {seconds:.0f} s to freeze the file systems"


class FreezeBackoff:
    """Tracks the backoff for each domain and chain.

    A chain is the series of checkpoints of one consumer (backup or replication). A problem during
    replication therefore does not suspend the freezes for backups. All times are seconds on one
    monotonic clock.
    """

    def __init__(self) -> None:
        self._pauses: dict[tuple[str, str], _Pause] = {}

    def suspension_reason(self, uuid: str, chain: str, now: float) -> str:
        """Return why freezing is currently suspended; '' if the guest may be frozen."""
        pause = self._pauses.get((uuid, chain))
        return pause.reason if pause is not None and now < pause.until else ""

    def record(self, uuid: str, chain: str, problem: str, now: float) -> str:
        """Record the outcome of a freeze.

        Returns `problem` with a note on how long freezing is now suspended; '' without a problem.
        """
        last = self._pauses.pop((uuid, chain), None)
        if not problem:
            return ""
        seconds = min(2 * last.seconds, LONGEST_PAUSE_SECONDS) if last else FIRST_PAUSE_SECONDS
        reason = f"{problem}, so freezing is suspended for {seconds // 60} min"
        self._pauses = {
            key: pause
            for key, pause in self._pauses.items()
            # Drop old entries, whose domain may be gone.
            if now < pause.until + LONGEST_PAUSE_SECONDS
        }
        self._pauses[uuid, chain] = _Pause(seconds, now + seconds, reason)
        return reason
