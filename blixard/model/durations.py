"""Durations as people write them: ``30d``, ``12h``, ``1h30m``, ``90`` (seconds); and read them."""

from __future__ import annotations

from blixard.model import spelling
from blixard.model.errors import invalid


def parse_seconds(text: str, *, field: str = "duration") -> int:
    """A duration such as ``90 s``, ``1h 30m``, ``2 days`` or ``90`` in seconds.

    :raises BlixardError: INVALID_ARGUMENT for anything else.
    """
    try:
        return spelling.duration(text)
    except spelling.SpellingError as error:
        raise invalid(field, str(error)) from None


def roughly(seconds: float) -> str:
    """A duration in its greatest unit of which there are two or more, as in ``6 h``."""
    for unit, length in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s" if seconds >= 2 else f"{seconds:.1f} s"
