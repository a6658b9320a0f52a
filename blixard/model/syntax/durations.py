"""Parses and formats durations such as ``30d``, ``12h``, ``1h30m`` and ``90`` (seconds)."""

from __future__ import annotations

from blixard.model.errors import invalid
from blixard.model.syntax import parse


def parse_seconds(text: str, *, field: str = "duration") -> int:
    """Parse a duration such as ``90 s``, ``1h 30m``, ``2 days`` or ``90`` into seconds.

    :raises BlixardError: INVALID_ARGUMENT if the text is not a duration.
    """
    try:
        return parse.duration(text)
    except parse.SpellingError as error:
        raise invalid(field, str(error)) from None


def roughly(seconds: float) -> str:
    """Format a duration in the largest unit that gives a value of at least 2, as in ``6 h``."""
    for unit, length in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s" if seconds >= 2 else f"{seconds:.1f} s"
