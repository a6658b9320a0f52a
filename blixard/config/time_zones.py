"""Resolves time zone names using this host's tz database."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, tzinfo
from difflib import get_close_matches
from functools import cache
from pathlib import Path
from zoneinfo import TZPATH, ZoneInfo, ZoneInfoNotFoundError, available_timezones

from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.validate import shown

_UTC = frozenset({"", "utc", "gmt", "z", "etc/utc"})
_REGIONS = frozenset(
    {"Africa", "America", "Antarctica", "Arctic", "Asia", "Atlantic", "Australia"}
    | {"Europe", "Indian", "Pacific"}
)


def zone_name(text: str) -> str:
    """Return the canonical zone name for text such as ``europe/berlin`` or ``New York``.

    Returns ``UTC`` for empty text. Blocking.

    :raises SpellingError: if the text does not identify exactly one zone.
    """
    given = text.strip().lower().replace(" ", "_")
    if given in _UTC:
        return "UTC"
    known = _zone_names()
    if given in known:
        return known[given]
    by_place = sorted({name for key, name in known.items() if key.endswith(f"/{given}")})
    by_place = [name for name in by_place if name.lower().endswith(f"/{given}")] or by_place
    if len(by_place) == 1:
        return by_place[0]
    if not known:
        raise SpellingError(
            "this node has no time zone data and supports only UTC: install tzdata on the node"
        )
    places = [
        key for key in known if "/" in key
    ]  # exclude abbreviations: never suggest EST for CEST
    suggestions = by_place or [
        known[key] for key in get_close_matches(given, places, n=1, cutoff=0.8)
    ]
    raise SpellingError(
        f"{shown(text)} does not identify a time zone with its daylight saving rules: write it "
        f"like {' or '.join(suggestions) or 'Europe/Berlin, America/New_York or UTC'}"
    )


@cache
def zone(name: str) -> tzinfo | None:
    """Return the zone for a name from `zone_name`, or None if this host lacks the zone.

    The name may have been resolved on another host.
    """
    if name == "UTC":
        return UTC
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return None


def zone_or_utc(name: str) -> tzinfo:
    """Return the zone, or UTC if this host lacks the zone.

    Backup schedules use this fallback, because a backup at the wrong hour is better than no backup.
    """
    return zone(name) or UTC


@cache
def _zone_names() -> dict[str, str]:
    """Map each lower-case name in the tz database to the name that Blixard stores for it.

    Debian 13 ships the files for old zone names, such as US/Eastern, in a separate package. A node
    may lack that package. An old name is therefore mapped to the zone's current name, which every
    node can load.
    """
    # Count only the host's own files. The Python package tzdata, which boto3 brings along, has all
    # old names, but a node with an earlier version of Blixard lacks that package.
    links = _zone_aliases()
    installed = {
        name
        for name in available_timezones()
        # The file localtime differs between hosts. conda-forge's tzdata has it in a subdirectory.
        if Path(name).name != "localtime"
        and any(Path(directory, name).is_file() for directory in TZPATH)
    }
    known = {name.lower(): name for name in installed}
    for name, target in links.items():
        current = name in installed and name.partition("/")[0] in _REGIONS
        if not current and target in installed:
            known[name.lower()] = "UTC" if target == "Etc/UTC" else target
    return known


def _zone_aliases() -> dict[str, str]:
    """Return the aliases in the database's source file, each mapped to its zone."""
    for directory in TZPATH:
        with suppress(OSError):
            lines = map(str.split, Path(directory, "tzdata.zi").read_text("utf-8").splitlines())
            return {words[2]: words[1] for words in lines if len(words) == 3 and words[0] == "L"}
    return {}
