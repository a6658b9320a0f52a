# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Options that are texts, and are given something else: YAML reads 13.10 as the number 13.1.

This is done on the controller for both transports, so that both send the same text.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime

import yaml

CLOUD_CONFIG = "#cloud-config\n"
_SIZES = ("memory", "max_memory", "disk", "size", "host_memory")
_AS_YAML = ("user_data", "network_config")


def as_texts(spec, args, within=""):
    """The arguments with a text for each option that is one, and a warning wherever that may be
    another than was written.

    :param spec: the `argument_spec` of the module.
    """
    result, warnings = dict(args), []
    for name, option in spec.items():
        value, field = args.get(name), within + name
        if option.get("type") == "list" and isinstance(value, (list, tuple)):
            result[name], found = _items(option, value, field)
            warnings += found
        elif option.get("type", "str") == "str" and not isinstance(value, (str, type(None))):
            result[name], warning = _text(name, value, field, option.get("no_log"))
            warnings += [warning] if warning else []
        elif "options" in option and isinstance(value, Mapping):
            result[name], found = as_texts(option["options"], value, field + ".")
            warnings += found
        elif option.get("type") == "dict" and isinstance(value, Mapping):
            texts = {key: item for key, item in value.items() if isinstance(item, float)}
            warnings += [_text("", item, field + "." + str(key), False)[1] for key, item in texts.items()]
    return result, warnings


def _items(option, values, field):
    result, warnings = [], []
    for at, value in enumerate(values):
        item = "{0}[{1}]".format(field, at)
        if option.get("options") and isinstance(value, Mapping):
            value, found = as_texts(option["options"], value, item + ".")
            warnings += found
        elif option.get("elements") == "str" and not isinstance(value, (str, type(None))):
            value, warning = _text("", value, item, option.get("no_log"))
            warnings += [warning] if warning else []
        result.append(value)
    return result, warnings


def _text(name, value, field, secret):
    """What a value that is no text is as one, and a warning or ''."""
    if name in _AS_YAML and isinstance(value, Mapping):
        return _yaml(name, plain(value)), ""
    if name == "content" and isinstance(value, (Mapping, list)):
        return json.dumps(plain(value), default=str), ""  # as ansible.builtin.copy does
    if isinstance(value, int) and not isinstance(value, bool):
        if name != "mac":
            return value, ""  # its digits are the text
        value, what = _mac(value), "a number"
    elif isinstance(value, bool):
        what = "a yes or no"
    elif isinstance(value, float):
        if name in _SIZES:
            return value, ""
        what = "a number"
    elif isinstance(value, datetime):
        what = "a time"
    elif isinstance(value, Mapping):
        value, what = plain(value), "a mapping"
    elif isinstance(value, (list, tuple)):
        value, what = plain(value), "a list"
    else:
        return value, ""
    understood = "" if secret else " and understood as the text {0!r}".format(str(value))
    return value, "{0}: it was given as {1}{2}. Quote it if that is not what is meant".format(
        field, what, understood
    )


def _yaml(name, value):
    if name == "user_data" and "ignition" in value:
        return json.dumps(value, sort_keys=True)  # Ignition reads JSON, and no comment before it
    # In one order and without line breaks of its own: equal mappings are equal texts.
    text = yaml.safe_dump(value, allow_unicode=True, sort_keys=True, width=float("inf"))
    return CLOUD_CONFIG + text if name == "user_data" else text


def _mac(number):
    """The MAC address of which YAML made a number: digits with colons count in sixties."""
    if len(str(number)) == 12:  # written without colons: no six pairs in sixties are so many
        return str(number)
    octets = []
    for _octet in range(5):
        number, octet = divmod(number, 60)
        octets.append(octet)
    return ":".join("{0:02d}".format(octet) for octet in (number, *reversed(octets)))


def plain(value):
    """A value without what Ansible adds to it (where it came from, that it was a vault's)."""
    if isinstance(value, Mapping):
        return {plain(key): plain(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(item) for item in value]
    for kind in (bool, int, float):
        if isinstance(value, kind):
            return kind(value)
    if value is None or (hasattr(value, "isoformat") and not isinstance(value, str)):
        return value
    return "".join(str(value))
