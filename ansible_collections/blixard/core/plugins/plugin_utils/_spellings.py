# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Options as people type them, brought into the form that the modules and older daemons take."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _saved_text, _spelling
from ansible_collections.blixard.core.plugins.module_utils._text import exact_seconds, seconds

DURATIONS = ("autostart_delay", "deadline", "exec_timeout", "stop_timeout", "timeout", "wait_timeout")
"""Options that are a number of seconds to a module."""
_OF_FILES = ("network_config", "text", "user_data")
"""What the lookup `file` often fills: it passes a byte order mark on."""
_VERBATIM = ("argv", "content", "stdin")


def respelled(spec: Mapping, args: Mapping) -> tuple[dict, list[str]]:
    """The arguments, and a warning for each text that has kept typographic quotes.

    :param spec: the `argument_spec` of the module.
    :raises ApiError: for a duration that is none.
    """
    warnings: list[str] = []
    return _options(spec, args, "", warnings), warnings


def _options(spec: Mapping, args: Mapping, within: str, warnings: list[str]) -> dict:
    return {
        name: _value(name, spec[name], value, within + name, warnings) if name in spec else value
        for name, value in args.items()
    }


def _value(name: str, option: Mapping, value: Any, field: str, warnings: list[str]) -> Any:
    if isinstance(value, (list, tuple)) and option.get("type") == "list":
        return [_value(name, option, item, f"{field}[{at}]", warnings) for at, item in enumerate(value)]
    if isinstance(value, Mapping) and "options" in option:
        return _options(option["options"], value, field + ".", warnings)
    if isinstance(value, Mapping) and option.get("type") == "dict":
        for key, item in value.items():
            warnings += quoted(f"{field}.{key}", item)
    if not isinstance(value, str) or name in _VERBATIM:
        return value
    warnings += quoted(field, value)
    if name in DURATIONS and not _is_number(value):
        return (seconds if option["type"] == "int" else exact_seconds)(field, value)
    if name == "mac":
        return _spelling.mac(value)
    if name in _OF_FILES and value.startswith(_saved_text.MARK):
        return _saved_text.unmarked(value)
    return value


def quoted(field: str, value: Any) -> list[str]:
    """A warning if the value is a text in typographic quotes, which YAML takes for a part of it."""
    if isinstance(value, str) and _saved_text.is_in_typographic_quotes(value):
        return [f"{field}: its typographic quotes are a part of the value. Write straight ones if that is not meant"]
    return []


def _is_number(text: str) -> bool:
    """Ansible reads those by itself, as it always has."""
    try:
        float(text)
    except ValueError:
        return False
    return True
