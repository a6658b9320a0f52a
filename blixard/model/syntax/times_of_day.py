"""Parses times of day and days of the week from user input."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.validate import shown

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
WEEKDAYS = tuple(day[:3] for day in _DAYS)
"""The stored names of the days, in the order of ``date.weekday()``."""

_TIME = re.compile(
    r"(?P<hour>[0-9]{1,2})(?:[:.h](?P<minute>[0-9]{2})(?::00)?|h)?\s*(?:(?P<half>[ap])\.?m\.?)?"
)
_NAMED_TIMES = {"midnight": "00:00", "noon": "12:00"}
_NAMED_DAYS = {"weekdays": range(5), "weekend": (5, 6), "weekends": (5, 6), "daily": range(7)}
_RANGE = re.compile(r"\s*(?:-|\u2013|\.\.| to )\s*")


def times(texts: Iterable[str]) -> tuple[str, ...]:
    """Parse comma-separated times such as ``2:30``, ``14h30``, ``2:30 pm`` or ``noon``.

    Return them as ``HH:MM``, sorted and without duplicates.

    :raises SpellingError: if a time is invalid.
    """
    return tuple(sorted(set(map(_parse_time, _split_commas(texts)))))


def weekdays(texts: Iterable[str]) -> tuple[str, ...]:
    """Parse days such as ``Sunday``, ``sat,sun``, ``mon-fri`` or ``weekdays``.

    Return names from WEEKDAYS in order, or an empty tuple for all seven days.

    :raises SpellingError: if a day is invalid.
    """
    days = {day for part in _split_commas(texts) for day in _parse_days(part)}
    return () if len(days) == len(_DAYS) else tuple(WEEKDAYS[day] for day in sorted(days))


def _split_commas(texts: Iterable[str]) -> Iterator[str]:
    return (part.strip() for text in texts for part in text.split(","))


def _parse_time(text: str) -> str:
    given = text.lower()
    if given in _NAMED_TIMES:
        return _NAMED_TIMES[given]
    match = _TIME.fullmatch(given)
    if match is None:
        raise SpellingError(f"{shown(text)} is not a time of day: write it like 02:30 or 2:30 pm")
    hour, minute = int(match["hour"]), int(match["minute"] or 0)
    if (hour, minute, match["half"]) == (24, 0, None):
        raise SpellingError(f"{shown(text)} is ambiguous: write 00:00 for the start of a day")
    if minute > 59 or hour not in (range(1, 13) if match["half"] else range(24)):
        raise SpellingError(f"{shown(text)} is out of range: 00:00 to 23:59, or 12 am to 11:59 pm")
    if match["half"]:
        hour = hour % 12 + (12 if match["half"] == "p" else 0)
    return f"{hour:02}:{minute:02}"


def _parse_days(text: str) -> Iterable[int]:
    given = text.lower()
    if given in _NAMED_DAYS:
        return _NAMED_DAYS[given]
    ends = [_parse_day(word, text) for word in _RANGE.split(given, maxsplit=1)]
    return [(ends[0] + step) % 7 for step in range((ends[-1] - ends[0]) % 7 + 1)]


def _parse_day(word: str, text: str) -> int:
    if word.isdecimal():
        raise SpellingError(
            f"{shown(text)} is ambiguous, because a week can start on Sunday or on Monday: write "
            "the name of the day, such as mon"
        )
    for number, day in enumerate(_DAYS):
        if len(word) >= 2 and f"{day}s".startswith(word):
            return number
    raise SpellingError(
        f"{shown(text)} is not a day of the week: write it like sunday, sat,sun or mon-fri"
    )
