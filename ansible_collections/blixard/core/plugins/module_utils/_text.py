# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Small conversions between what people write or read and what the API carries."""

from __future__ import annotations

import re

from ansible_collections.blixard.core.plugins.module_utils import _spelling
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

_ESCAPES = re.compile(r"\x1b(?:\[[0-9;?]*[ -/]*[@-~]|[ -/]*[0-~])")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f]+")
LINE_CHARS = 100


def mib(field, text):
    """A number of MiB, or a text such as ``2GiB``, in MiB. :raises ApiError: otherwise."""
    return _read(_spelling.size, field, text)


def mib_per_second(field, text):
    """As `mib`, with or without ``/s``."""
    return _read(_spelling.rate, field, text)


def seconds(field, text):
    """A number of seconds, or a text such as ``1h 30m``, in seconds. :raises ApiError: otherwise."""
    return _read(_spelling.duration, field, text)


def exact_seconds(field, text):
    """As `seconds`, where parts of a second count too."""
    return float(_read(_spelling.exact_duration, field, text))


def _read(read, field, text):
    try:
        return read(str(text))
    except _spelling.SpellingError as error:
        raise ApiError("invalid_argument", str(error), field=field) from None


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
