"""Time zones by name, out of this host's database of them."""

from __future__ import annotations

from datetime import UTC, tzinfo
from difflib import get_close_matches
from functools import cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from blixard.model.spelling import SpellingError
from blixard.model.validate import shown

_UTC = frozenset({"", "utc", "gmt", "z", "etc/utc"})


def zone_name(text: str) -> str:
    """The name of a zone such as ``europe/berlin`` or ``New York``; ``UTC`` for none. Blocking.

    :raises SpellingError: otherwise.
    """
    given = text.strip().lower().replace(" ", "_")
    if given in _UTC:
        return "UTC"
    known = _known()
    if given in known:
        return known[given]
    by_place = sorted(name for key, name in known.items() if key.endswith(f"/{given}"))
    if len(by_place) == 1:
        return by_place[0]
    if not known:
        raise SpellingError("this node knows no time zones but UTC: install tzdata there")
    near = by_place or [known[key] for key in get_close_matches(given, known, n=1, cutoff=0.8)]
    raise SpellingError(
        f"{shown(text)} is not the name of one time zone, which also says when summer time is: "
        f"write it like {' or '.join(near) or 'Europe/Berlin, America/New_York or UTC'}"
    )


@cache
def zone(name: str) -> tzinfo | None:
    """The zone of a name that `zone_name` gave, perhaps on another host; None where this one does
    not have it.
    """
    if name == "UTC":
        return UTC
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return None


def zone_or_utc(name: str) -> tzinfo:
    """As `zone`: a backup at the wrong hour is better than none."""
    return zone(name) or UTC


@cache
def _known() -> dict[str, str]:
    """By lower case. Not the old names, as EST: some mislead, and Debian 13 has left them out."""
    regions = {"Africa", "America", "Antarctica", "Arctic", "Asia", "Atlantic", "Australia"}
    regions |= {"Europe", "Indian", "Pacific"}
    names = (name for name in available_timezones() if name.partition("/")[0] in regions)
    return {name.lower(): name for name in names}
