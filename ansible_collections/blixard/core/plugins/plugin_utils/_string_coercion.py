# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Handles string options that were given another type. For example, YAML reads 13.10 as the number 13.1.

This runs on the controller for both transports, so that both send the same text.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import string_map
from ansible_collections.blixard.core.plugins.module_utils._vm_fields import KINDS
from ansible_collections.blixard.core.plugins.plugin_utils._documents import (
    first_boot_document,
    json_document,
    untagged,
)

_SIZES = ("size", "host_memory", *(option for option, kind in KINDS.items() if kind == "size"))
_AS_YAML = ("user_data", "network_config")
_NUMBER_LISTS = ("ports", "trunk")
_IDENTIFIER_LISTS = ("serials",)
"""Options whose leading zeros matter. YAML reads 0012345 as the octal number 5349."""


def coerce_strings(spec, args, within=""):
    """Return the arguments prepared for string options, and a warning for each value that YAML may have altered.

    :param spec: the `argument_spec` of the module.
    """
    result, warnings = dict(args), []
    for name, option in spec.items():
        value, field = args.get(name), within + name
        if option.get("type") == "list" and isinstance(value, (list, tuple)):
            result[name], found = _coerce_items(option, value, field)
            warnings += found
        elif option.get("type", "str") == "str" and not isinstance(value, (str, type(None))):
            result[name], warning = _coerce_string(name, value, field, option.get("no_log"))
            warnings += [warning] if warning else []
        elif "options" in option and isinstance(value, Mapping):
            result[name], found = coerce_strings(option["options"], value, field + ".")
            warnings += found
        elif option.get("type") == "dict" and isinstance(value, Mapping):
            texts = {key: item for key, item in value.items() if isinstance(item, float)}
            warnings += [_coerce_string("", item, field + "." + str(key), False)[1] for key, item in texts.items()]
    return result, warnings


def _coerce_items(option, values, field):
    result, warnings = [], []
    for at, value in enumerate(values):
        item = "{0}[{1}]".format(field, at)
        if option.get("options") and isinstance(value, Mapping):
            value, found = coerce_strings(option["options"], value, item + ".")
            warnings += found
        elif option.get("elements") == "str" and not isinstance(value, (str, type(None))):
            value, warning = _coerce_string("", value, item, option.get("no_log"))
            warnings += [warning] if warning else []
        result.append(value)
    return result, warnings


def _coerce_string(name, value, field, secret):
    """Return the value to use for a non-string given to a string option, and a warning or ''."""
    if name in _AS_YAML:
        return first_boot_document(name, value, field), ""
    if name in _NUMBER_LISTS and isinstance(value, (list, tuple)):
        return ",".join(map(str, value)), ""
    if name == "label" and isinstance(value, Mapping):
        return _label(value, field), ""
    if name == "content" and isinstance(value, (Mapping, list)):
        return json_document(value, field), ""  # as ansible.builtin.copy does
    if isinstance(value, int) and not isinstance(value, bool):
        if name != "mac" and field.partition("[")[0] not in _IDENTIFIER_LISTS:
            return value, ""  # an integer converts to a string without loss
        value, what = _mac(value) if name == "mac" else value, "a number"
    elif isinstance(value, bool):
        what = "a boolean"
    elif isinstance(value, float):
        if name in _SIZES:
            return value, ""
        what = "a number"
    elif isinstance(value, datetime):
        what = "a timestamp"
    elif isinstance(value, Mapping):
        value, what = untagged(value, field), "a mapping"
    elif isinstance(value, (list, tuple)):
        value, what = untagged(value, field), "a list"
    else:
        return value, ""
    understood = "" if secret else " and converted to the string {0!r}".format(str(value))
    return value, "{0}: the value was given as {1}{2}. Quote the value if this is not intended".format(
        field, what, understood
    )


def _label(mapping, field):
    if len(mapping) != 1:
        raise ApiError("invalid_argument", "must be exactly one label: write one rule for each label", field=field)
    return "=".join(*string_map(field, mapping).items())


def _mac(number):
    """Recover a MAC address that YAML parsed as a number. YAML reads digits with colons as base 60."""
    if len(str(number)) == 12:  # written without colons; six base 60 pairs never give 12 digits
        return str(number)
    octets = []
    for _octet in range(5):
        number, octet = divmod(number, 60)
        octets.append(octet)
    return ":".join("{0:02d}".format(octet) for octet in (number, *reversed(octets)))
