# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Converts between human-readable values and API values."""

from __future__ import annotations

import re

from ansible_collections.blixard.core.plugins.module_utils import _parse
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

_ESCAPES = re.compile(r"\x1b(?:\[[0-9;?]*[ -/]*[@-~]|[ -/]*[0-~])")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f]+")
LINE_CHARS = 100


def mib(field, text):
    """Parse a number of MiB, or a size such as ``2GiB``, to MiB.

    :raises ApiError: if the text is invalid.
    """
    return _read(_parse.size, field, text)


def mib_per_second(field, text):
    """Like `mib`, with an optional ``/s`` suffix."""
    return _read(_parse.rate, field, text)


def mbit_per_second(field, text):
    """Parse a number of Mbit/s, or a network rate such as ``1gbit``, to Mbit/s.

    :raises ApiError: if the text is invalid.
    """
    return _read(_parse.bit_rate, field, text)


def seconds(field, text):
    """Parse a number of seconds, or a duration such as ``1h 30m``, to seconds.

    :raises ApiError: if the text is invalid.
    """
    return _read(_parse.duration, field, text)


def exact_seconds(field, text):
    """Like `seconds`, but keep fractions of a second."""
    return float(_read(_parse.exact_duration, field, text))


def _read(read, field, text):
    try:
        return read(str(text))
    except _parse.SpellingError as error:
        raise ApiError("invalid_argument", str(error), field=field) from None


def format_count(number, noun):
    """Format a count, such as ``1 node`` or ``3 nodes``."""
    return "{0} {1}{2}".format(number, noun, "" if number == 1 else "s")


def string_map(field, value):
    """Return the mapping with numbers converted to strings. YAML reads ``tier: 1`` as a number.

    :raises ApiError: for a value without a unique string form (a list, a mapping, a boolean).
    """
    result = {}
    for key, item in (value or {}).items():
        if isinstance(item, bool) or not isinstance(item, (str, int, float)):
            message = "{0!r} is not a string: quote it".format(item)
            raise ApiError("invalid_argument", message, field="{0}.{1}".format(field, key))
        result[str(key)] = str(item)
    return result


def header_map(field, headers):
    """Return HTTP headers as strings without surrounding whitespace. An error never repeats a value.

    :raises ApiError: if a value is null, a list or a mapping.
    """
    result = {}
    for name, value in (headers or {}).items():
        if value is None or isinstance(value, (dict, list)):
            message = "has no value. Set a value, or remove the header" if value is None else "must be a string: quote it"
            raise ApiError("invalid_argument", message, field="{0}.{1}".format(field, name))
        result[str(name)] = str(value).strip()
    return result


def password_text(password):
    """Return a password without the line break that ends a file or a vaulted string."""
    return (password or "").rstrip("\r\n")


def brief_line(text):
    """Strip terminal control codes from a console line and truncate it for a report."""
    line = _CONTROLS.sub(" ", _ESCAPES.sub("", text)).strip()
    return line if len(line) <= LINE_CHARS else line[: LINE_CHARS - 1] + "…"


def megabytes(size):
    """Format bytes in decimal units: ``13.2 MB`` for 13 200 000, ``4.1 kB`` for 4100."""
    if size < 100000:
        return "{0:.1f} kB".format(size / 1e3)
    return "{0:.1f} MB".format(size / 1e6)


def binary_size(size):
    """Format bytes in binary units: ``1.2 GiB`` for 1 288 490 189, ``300.0 MiB`` for 314 572 800."""
    amount, units = size / 1024, ["KiB", "MiB", "GiB", "TiB"]
    while amount >= 1024 and len(units) > 1:
        amount /= 1024
        units.pop(0)
    return "{0:.1f} {1}".format(amount, units[0])
