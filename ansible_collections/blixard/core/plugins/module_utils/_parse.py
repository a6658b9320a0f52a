# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Parses user input: sizes, rates, durations, MAC addresses, IPv6 addresses and key-value pairs.

Unambiguous input is accepted. Ambiguous input is rejected with a message that shows how to write
each possible meaning.

scripts/write-generated copies this file verbatim into the Ansible collection. This file must
therefore use only the standard library, and run on the Python versions of Ansible's managed hosts.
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
"""Matches a MAC address with colons, with hyphens (Windows), with dots (switches), or bare."""
NAME_OPTIONS = frozenset(
    (
        *("name", "names", "new_name", "hostname", "vm", "vms", "clone_of"),
        *("snapshot", "from_snapshot", "tenant", "tenants", "new_tenant", "backups_from"),
        *("node", "nodes", "from_node", "image", "version", "cdrom", "drivers"),
        *("pool", "store", "new_volume", "network", "networks", "bridge", "subnet"),
        *("security_group", "security_groups", "dns_server", "dns_servers", "device", "devices"),
        *("apart", "together", "prefer_apart", "prefer_together"),
        *("boot_order", "cpu_model", "sender", "recipients", "remove_label", "remove_labels"),
    )
)
"""The options of commands and modules whose values cannot contain spaces or commas."""

_NUMBER = r"(?:[0-9]{1,15}(?:\.[0-9]{1,30})?|\.[0-9]{1,30})"
_SIZE = re.compile(rf"({_NUMBER})\s*([A-Za-z]*)")
_PER_SECOND = re.compile(r"\s*/\s*s\Z")
_UNIT_NAMES = {1: "bytes", KIB: "KiB", MIB: "MiB", GIB: "GiB", TIB: "TiB"}
_BYTES_PER_UNIT = {
    **dict.fromkeys(("b", "byte", "bytes"), 1),
    **dict.fromkeys(("k", "ki", "kib"), KIB),
    **dict.fromkeys(("m", "mi", "mib"), MIB),
    **dict.fromkeys(("g", "gi", "gib"), GIB),
    **dict.fromkeys(("t", "ti", "tib"), TIB),
}
_DECIMAL_UNITS = ("kb", "mb", "gb", "tb")
_MBIT_PER_UNIT = {
    **dict.fromkeys(("kbit", "kbits"), Fraction(1, 1000)),
    **dict.fromkeys(("", "mbit", "mbits"), Fraction(1)),
    **dict.fromkeys(("gbit", "gbits"), Fraction(1000)),
}
# "Mbps" usually means megabits, but "MBps" and tc's "mbps" mean megabytes.
_BITS_OR_BYTES = re.compile("[kmg](?:b|bps)?")

_DURATION_PART = re.compile(rf"({_NUMBER})\s*([a-z]+)\s*")
_SECONDS_PER_UNIT = {
    "ms": Fraction(1, 1000),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), Fraction(1)),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), Fraction(60)),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), Fraction(3600)),
    **dict.fromkeys(("d", "day", "days"), Fraction(86400)),
    **dict.fromkeys(("w", "week", "weeks"), Fraction(604800)),
}
_TIME_UNIT_NAMES = {1: "seconds", 60: "minutes", 3600: "hours", 86400: "days"}
_CALENDAR_UNITS = ("mo", "month", "months", "y", "yr", "year", "years")
_CLOCK = re.compile(r"([0-9]{1,3}):([0-5][0-9])")
_DURATION_LENGTH_MAX = 200
_AMOUNT_MAX = 10**9 - 1

_COMMA = re.compile(r"[0-9],[0-9]")
_SHOWN_CHARACTERS = 40


class SpellingError(ValueError):
    """The input is invalid or ambiguous. The message explains how to write it."""


def size(text: str, unit: int = MIB) -> int:
    """Parse a size such as ``2G``, ``2 GiB``, ``2Gi`` or ``1.5g`` into units of `unit` bytes.

    A bare number is already in that unit.

    :raises SpellingError: if the text is invalid.
    """
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        _reject_comma(text)
        raise SpellingError(f"{_quote(text)} is not a size: write it like 512MiB or 2GiB")
    number, name = found[1], found[2].lower()
    if name in _DECIMAL_UNITS:
        right = _UNIT_NAMES[_BYTES_PER_UNIT[name[0]]]
        raise SpellingError(
            f"{_quote(text)} is ambiguous (powers of 1000 or of 1024): write {right}, as in "
            f"{number}{right}"
        )
    if name and name not in _BYTES_PER_UNIT:
        raise SpellingError(f"{_quote(text)}: {found[2]!r} is not a unit: use KiB, MiB, GiB or TiB")
    return _require_integer(
        Fraction(number) * _BYTES_PER_UNIT.get(name, unit) / unit, text, _UNIT_NAMES[unit]
    )


def rate(text: str, unit: int = MIB) -> int:
    """Parse a size per second, with or without ``/s``.

    :raises SpellingError: as for `size`.
    """
    return size(_PER_SECOND.sub("", text.strip()), unit)


def bit_rate(text: str) -> int:
    """Parse a network rate such as ``100mbit``, ``2.5 Gbit/s`` or ``100`` (Mbit/s) into Mbit/s.

    :raises SpellingError: if the text is invalid.
    """
    found = _SIZE.fullmatch(_PER_SECOND.sub("", text.strip()))
    if found is None:
        _reject_comma(text)
        raise SpellingError(f"{_quote(text)} is not a network rate: write it like 100mbit or 1gbit")
    number, name = found[1], found[2].lower()
    if _BITS_OR_BYTES.fullmatch(name):
        raise SpellingError(
            f"{_quote(text)} is ambiguous (bits or bytes): write {number}{name[0]}bit for bits, "
            "or eight times that number for bytes"
        )
    if name not in _MBIT_PER_UNIT:
        raise SpellingError(
            f"{_quote(text)}: {found[2]!r} is not a unit of a network rate: use mbit or gbit"
        )
    return _require_integer(Fraction(number) * _MBIT_PER_UNIT[name], text, "Mbit/s")


def duration(text: str, unit: int = 1) -> int:
    """Parse a duration such as ``90 s``, ``1h 30m``, ``1.5h`` or ``2 days``.

    The result is in units of `unit` seconds. A bare number is taken to be in that unit.

    :raises SpellingError: if the text is invalid.
    """
    return _require_integer(exact_duration(text, unit), text, _TIME_UNIT_NAMES[unit])


def exact_duration(text: str, unit: int = 1) -> Fraction:
    """Like `duration`, but allow fractions of the unit."""
    given = text.strip().lower()
    if re.fullmatch(_NUMBER, given) and Fraction(given) <= _AMOUNT_MAX:
        return Fraction(given)
    if clock := _CLOCK.fullmatch(given):
        first, second = int(clock[1]), int(clock[2])
        raise SpellingError(
            f"{_quote(text)} is ambiguous: write {first}h{second}m or {first}m{second}s"
        )
    parts = list(_DURATION_PART.finditer(given[:_DURATION_LENGTH_MAX]))
    whole = "".join(part[0] for part in parts) == given
    if not parts or not whole or any(Fraction(part[1]) > _AMOUNT_MAX for part in parts):
        _reject_comma(text)
        raise SpellingError(f"{_quote(text)} is not a duration: write it like 90s, 1h 30m or 30d")
    for part in parts:
        if part[2] in _CALENDAR_UNITS:
            raise SpellingError(
                f"{_quote(text)}: months and years vary in length: use days, as in 30d"
            )
        if part[2] not in _SECONDS_PER_UNIT:
            raise SpellingError(
                f"{_quote(text)}: {part[2]!r} is not a unit of time: use s, m, h, d or w"
            )
    return (
        sum((Fraction(part[1]) * _SECONDS_PER_UNIT[part[2]] for part in parts), Fraction()) / unit
    )


def mac(text: str) -> str:
    """Normalize a MAC address to lower case with colons. Return invalid text unchanged."""
    if not re.fullmatch(MAC_PATTERN, text):
        return text
    return ":".join(re.findall("[0-9a-f]{2}", text.lower()))


def bracketed(place: str) -> str:
    """Return HOST or HOST:PORT, adding brackets around an IPv6 address that has none.

    :raises SpellingError: if the last group could also be a port.
    """
    host, port = place.rpartition(":")[::2]
    with_port = _is_ipv6(host) and re.fullmatch("0|[1-9][0-9]{0,4}", port) is not None
    # An IPv6 zone (%eth0) is an interface name, which contains no colon. A colon after a zone
    # therefore always starts a port.
    without_port = "%" not in host and _is_ipv6(place)
    if with_port and without_port:
        raise SpellingError(
            f"{place!r} is ambiguous (an address with or without a port): write [{host}]:{port} "
            f"or [{place}]"
        )
    if with_port:
        return f"[{host}]:{port}"
    return f"[{place}]" if without_port else place


def trimmed(text: str) -> str:
    """Remove surrounding spaces. Blank text stays invalid, because '' often means "all"."""
    return text.strip() or text


def short_retention_warnings(seconds: int) -> list[str]:
    """Return a warning if a retention is so short that its unit is probably a mistake."""
    if not 0 < seconds < 60 * 60:
        return []
    return [
        f"deleted VMs are retained for only {seconds} seconds. A number without a unit means "
        "seconds, and m or M means minutes: write 30d for 30 days"
    ]


def name_list(text: str) -> list[str]:
    """Parse ``a, b``.

    Text with a blank item is returned whole, so that it stays invalid. So is a KEY=VALUE selector,
    whose value may contain commas.
    """
    names = [name.strip() for name in text.split(",")]
    return names if all(names) and "=" not in text else [text]


def pairs(text: str) -> dict[str, str]:
    """Parse ``a=b,c=d``, ignoring spaces around keys and values.

    :raises SpellingError: if the text is invalid.
    """
    found: dict[str, str] = {}
    for part in text.split(",") if text.strip() else ():
        key, equals, value = (word.strip() for word in part.partition("="))
        if not key or not equals:
            raise SpellingError(f"{_quote(part)} is not KEY=VALUE")
        if key in found:
            raise SpellingError(f"{_quote(key)} is given twice")
        found[key] = value
    return found


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text.partition("%")[0])  # Python 3.8 does not support zones
    except ValueError:
        return False
    return True


def _require_integer(amount: Fraction, text: str, unit: str) -> int:
    if amount.denominator != 1:
        raise SpellingError(f"{_quote(text)} is not a whole number of {unit}")
    return amount.numerator


def _reject_comma(text: str) -> None:
    if _COMMA.search(text):
        raise SpellingError(
            f"{_quote(text)}: the comma could be a thousands separator or a decimal mark: write "
            "1500 or 1.5"
        )


def _quote(text: str) -> str:
    return repr(text.strip()[:_SHOWN_CHARACTERS])
