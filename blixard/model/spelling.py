"""Values as people type them: sizes, durations, MAC addresses, IPv6 addresses, pairs. Pure.

What has one meaning is taken. What could have two is refused, with both ways to write it.

The collection has this file word for word (scripts/write-generated copies it), so it needs the
standard library alone and runs on the Pythons that Ansible's targets have.
"""

from __future__ import annotations

import ipaddress
import re
from fractions import Fraction

KIB, MIB, GIB, TIB = 1 << 10, 1 << 20, 1 << 30, 1 << 40
MAC_PATTERN = (
    "[0-9A-Fa-f]{2}(?::[0-9A-Fa-f]{2}){5}|[0-9A-Fa-f]{2}(?:-[0-9A-Fa-f]{2}){5}"
    r"|[0-9A-Fa-f]{4}(?:\.[0-9A-Fa-f]{4}){2}|[0-9A-Fa-f]{12}"
)
"""With colons, as Windows writes it, as switches do, and bare."""

_NUMBER = r"(?:[0-9]{1,15}(?:\.[0-9]{1,30})?|\.[0-9]{1,30})"
_SIZE = re.compile(rf"({_NUMBER})\s*([A-Za-z]*)")
_PER_SECOND = re.compile(r"\s*/\s*s\Z")
_UNIT_NAMES = {1: "bytes", KIB: "KiB", MIB: "MiB", GIB: "GiB", TIB: "TiB"}
_BYTES = {
    **dict.fromkeys(("b", "byte", "bytes"), 1),
    **dict.fromkeys(("k", "ki", "kib"), KIB),
    **dict.fromkeys(("m", "mi", "mib"), MIB),
    **dict.fromkeys(("g", "gi", "gib"), GIB),
    **dict.fromkeys(("t", "ti", "tib"), TIB),
}
_DECIMAL = ("kb", "mb", "gb", "tb")

_PART = re.compile(rf"({_NUMBER})\s*([a-z]+)\s*")
_SECONDS = {
    "ms": Fraction(1, 1000),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), Fraction(1)),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), Fraction(60)),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), Fraction(3600)),
    **dict.fromkeys(("d", "day", "days"), Fraction(86400)),
    **dict.fromkeys(("w", "week", "weeks"), Fraction(604800)),
}
_TIME_NAMES = {1: "seconds", 60: "minutes", 3600: "hours", 86400: "days"}
_OF_CALENDAR = ("mo", "month", "months", "y", "yr", "year", "years")
_CLOCK = re.compile(r"([0-9]{1,3}):([0-5][0-9])")
_DURATION_CHARACTERS = 200
_WHOLE_MAX = 10**9 - 1

_COMMA = re.compile(r"[0-9],[0-9]")
_SHOWN_CHARACTERS = 40


class SpellingError(ValueError):
    """A text that is no such value, or could be two; says how to write it."""


def size(text: str, unit: int = MIB) -> int:
    """A size such as ``2G``, ``2 GiB``, ``2Gi`` or ``1.5g``, counted in `unit` bytes.

    A bare number is one of that unit. :raises SpellingError: otherwise.
    """
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        _refuse_comma(text)
        raise SpellingError(f"{_shown(text)} is not a size: write it like 512MiB or 2GiB")
    number, name = found[1], found[2].lower()
    if name in _DECIMAL:
        right = _UNIT_NAMES[_BYTES[name[0]]]
        raise SpellingError(
            f"{_shown(text)} could count in 1000s or in 1024s: write {right}, as in {number}{right}"
        )
    if name and name not in _BYTES:
        raise SpellingError(f"{_shown(text)}: {found[2]!r} is not a unit: use KiB, MiB, GiB or TiB")
    return _whole(Fraction(number) * _BYTES.get(name, unit) / unit, text, _UNIT_NAMES[unit])


def rate(text: str, unit: int = MIB) -> int:
    """A size a second, with or without ``/s``. :raises SpellingError: as `size`."""
    return size(_PER_SECOND.sub("", text.strip()), unit)


def duration(text: str, unit: int = 1) -> int:
    """A duration such as ``90 s``, ``1h 30m``, ``1.5h`` or ``2 days``, counted in `unit` seconds.

    A bare number is one of that unit. :raises SpellingError: otherwise.
    """
    return _whole(exact_duration(text, unit), text, _TIME_NAMES[unit])


def exact_duration(text: str, unit: int = 1) -> Fraction:
    """As `duration`, where parts of the unit count too."""
    given = text.strip().lower()
    if re.fullmatch(_NUMBER, given) and Fraction(given) <= _WHOLE_MAX:
        return Fraction(given)
    if clock := _CLOCK.fullmatch(given):
        first, second = int(clock[1]), int(clock[2])
        raise SpellingError(
            f"{_shown(text)} could be {first}h{second}m or {first}m{second}s: write one of them"
        )
    parts = list(_PART.finditer(given[:_DURATION_CHARACTERS]))
    whole = "".join(part[0] for part in parts) == given
    if not parts or not whole or any(Fraction(part[1]) > _WHOLE_MAX for part in parts):
        _refuse_comma(text)
        raise SpellingError(f"{_shown(text)} is not a duration: write it like 90s, 1h 30m or 30d")
    for part in parts:
        if part[2] in _OF_CALENDAR:
            raise SpellingError(f"{_shown(text)}: months and years vary: write days, as in 30d")
        if part[2] not in _SECONDS:
            raise SpellingError(
                f"{_shown(text)}: {part[2]!r} is not a unit of time: use s, m, h, d or w"
            )
    return sum((Fraction(part[1]) * _SECONDS[part[2]] for part in parts), Fraction()) / unit


def mac(text: str) -> str:
    """A MAC address in lower case with colons. What is none stays, for its check to refuse."""
    if not re.fullmatch(MAC_PATTERN, text):
        return text
    return ":".join(re.findall("[0-9a-f]{2}", text.lower()))


def bracketed(place: str) -> str:
    """HOST or HOST:PORT, with brackets around an IPv6 address that has none.

    :raises SpellingError: where the last group could be a port as well.
    """
    host, port = place.rpartition(":")[::2]
    with_port = _is_ipv6(host) and re.fullmatch("0|[1-9][0-9]{0,4}", port) is not None
    # No interface has a colon in its name: after a zone, only a port can follow.
    alone = "%" not in host and _is_ipv6(place)
    if with_port and alone:
        raise SpellingError(
            f"{place!r} could be an address with a port or without one: write [{host}]:{port} or "
            f"[{place}]"
        )
    if with_port:
        return f"[{host}]:{port}"
    return f"[{place}]" if alone else place


def pairs(text: str) -> dict[str, str]:
    """``a=b,c=d``; spaces around keys and values do not count. :raises SpellingError: otherwise."""
    found: dict[str, str] = {}
    for part in text.split(",") if text.strip() else ():
        key, equals, value = (word.strip() for word in part.partition("="))
        if not key or not equals:
            raise SpellingError(f"{_shown(part)} is not KEY=VALUE")
        if key in found:
            raise SpellingError(f"{_shown(key)} is given twice")
        found[key] = value
    return found


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text.partition("%")[0])  # Python 3.8 knows no zones
    except ValueError:
        return False
    return True


def _whole(amount: Fraction, text: str, unit: str) -> int:
    if amount.denominator != 1:
        raise SpellingError(f"{_shown(text)} is not a whole number of {unit}")
    return amount.numerator


def _refuse_comma(text: str) -> None:
    if _COMMA.search(text):
        raise SpellingError(
            f"{_shown(text)}: the comma could mark thousands or a fraction: write 1500 or 1.5"
        )


def _shown(text: str) -> str:
    return repr(text.strip()[:_SHOWN_CHARACTERS])
