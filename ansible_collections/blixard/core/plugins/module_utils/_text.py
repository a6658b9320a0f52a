# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Small conversions between what people write or read and what the API carries."""

from __future__ import annotations

import re

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

_SIZE = re.compile(r"([0-9]+(?:\.[0-9]+)?)\s*(MiB|GiB|TiB)?", re.IGNORECASE)
_MIB = {"mib": 1, "gib": 1 << 10, "tib": 1 << 20}
_ESCAPES = re.compile(r"\x1b(?:\[[0-9;?]*[ -/]*[@-~]|[ -/]*[0-~])")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f]+")
_SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
LINE_CHARS = 100


def mib(field, text):
    """A number of MiB, or a text such as ``2GiB``, in MiB.

    :raises ApiError: for another unit, or for what is not a whole number of MiB.
    """
    match = _SIZE.fullmatch(str(text).strip())
    if match is None:
        message = "{0!r} is not a size: give MiB as a number, or a text like 512MiB or 2GiB"
        raise ApiError("invalid_argument", message.format(text), field=field)
    size = float(match.group(1)) * _MIB[(match.group(2) or "MiB").lower()]
    if size != int(size):
        message = "{0!r} is not a whole number of MiB".format(text)
        raise ApiError("invalid_argument", message, field=field)
    return int(size)


def seconds(field, text):
    """A number of seconds, or a text such as ``30d``, in seconds. :raises ApiError: otherwise."""
    match = re.fullmatch(r"([0-9]+)\s*([smhd]?)", text.strip())
    if match is None:
        message = "{0!r} is not a duration: give seconds, or a text like 90m, 12h or 30d"
        raise ApiError("invalid_argument", message.format(text), field=field)
    return int(match.group(1)) * _SECONDS[match.group(2)]


def counted(number, noun):
    """``1 node``, ``3 nodes``."""
    return "{0} {1}{2}".format(number, noun, "" if number == 1 else "s")


def text_map(field, value):
    """`value` with its numbers as texts; YAML reads ``tier: 1`` as a number.

    :raises ApiError: for a value that has no one spelling (a list, a mapping, a boolean).
    """
    result = {}
    for key, item in (value or {}).items():
        if isinstance(item, bool) or not isinstance(item, (str, int, float)):
            message = "{0!r} is not a text: quote it".format(item)
            raise ApiError("invalid_argument", message, field="{0}.{1}".format(field, key))
        result[str(key)] = str(item)
    return result


def brief_line(text):
    """A console line without terminal controls, cut to fit a report."""
    line = _CONTROLS.sub(" ", _ESCAPES.sub("", text)).strip()
    return line if len(line) <= LINE_CHARS else line[: LINE_CHARS - 1] + "…"


def megabytes(size):
    """``13.2 MB`` for 13 200 000 bytes, ``4.1 kB`` for 4100: decimal units."""
    if size < 100000:
        return "{0:.1f} kB".format(size / 1e3)
    return "{0:.1f} MB".format(size / 1e6)


def binary_size(size):
    """``1.2 GiB`` for 1 288 490 189 bytes, ``300.0 MiB`` for 314 572 800: as memory is counted."""
    amount, units = size / 1024, ["KiB", "MiB", "GiB", "TiB"]
    while amount >= 1024 and len(units) > 1:
        amount /= 1024
        units.pop(0)
    return "{0:.1f} {1}".format(amount, units[0])
