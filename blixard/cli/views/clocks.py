"""Formats the clock skew of members."""

from __future__ import annotations

from blixard.model.cluster import MemberClock
from blixard.model.syntax.durations import roughly


def format_skew(clock: MemberClock | None) -> str:
    """Format a clock's skew, as in ``+6 h``. Return '' if it is unknown."""
    if clock is None:
        return ""
    return f"{'-' if clock.ahead_ms < 0 else '+'}{roughly(abs(clock.ahead_ms) / 1000)}"
