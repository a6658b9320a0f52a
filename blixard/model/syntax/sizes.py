"""Parses and formats sizes, in binary units only (IEC 80000-13)."""

from __future__ import annotations

from blixard.model.errors import invalid
from blixard.model.syntax import parse

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB")


def parse_mib(text: str, *, field: str = "size") -> int:
    """Parse a size such as ``512MiB``, ``2G``, ``2Gi``, ``1.5 GiB`` or ``2048`` (MiB) into MiB.

    :raises BlixardError: INVALID_ARGUMENT if the text is not a size, or not a whole number of MiB.
    """
    try:
        return parse.size(text)
    except parse.SpellingError as error:
        raise invalid(field, str(error)) from None


def format_mib(mib: int) -> str:
    """Format a size in MiB without rounding: ``128 MiB``, ``1.5 GiB``, ``1025 MiB``."""
    for unit, factor in (("TiB", 1 << 20), ("GiB", 1 << 10)):
        tenths, rest = divmod(mib * 10, factor)
        if mib >= factor and not rest:
            return (
                f"{tenths // 10} {unit}" if tenths % 10 == 0 else f"{_format_tenths(tenths)} {unit}"
            )
    return f"{mib} MiB"


def format_bytes(count: int) -> str:
    """Format a byte count, rounded to a tenth of its unit: ``999 B``, ``1.5 GiB``."""
    if count < 1024:
        return f"{count} B"
    for power, unit in enumerate(_UNITS[1:], start=1):
        factor = 1 << 10 * power
        tenths = (count * 10 + factor // 2) // factor
        if tenths < 10240 or unit == _UNITS[-1]:
            return f"{_format_tenths(tenths)} {unit}"
    raise AssertionError("unreachable: the largest unit fits every size")


def _format_tenths(tenths: int) -> str:
    return f"{tenths // 10}.{tenths % 10}"
