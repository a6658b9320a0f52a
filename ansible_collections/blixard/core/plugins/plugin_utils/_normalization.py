# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Normalizes user-typed option values to the form that the modules accept."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _parse, _text_files
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import exact_seconds, seconds

DURATIONS = ("autostart_delay", "deadline", "exec_timeout", "lock_timeout", "stop_timeout", "timeout", "wait_timeout")
"""Options that a module takes as a number of seconds."""
_FILE_CONTENT_OPTIONS = ("network_config", "text", "user_data")
"""Options often filled by the `file` lookup, which preserves a byte order mark."""
_VERBATIM = ("argv", "content", "stdin")
_LABEL_OPTIONS = ("labels", "new_labels", "node_labels", "selector")


def normalize_options(spec: Mapping, args: Mapping) -> tuple[dict, list[str]]:
    """Return the normalized arguments, and a warning for each string in typographic quotes.

    :param spec: the `argument_spec` of the module.
    :raises ApiError: for an invalid duration or a duplicate label.
    """
    warnings: list[str] = []
    return _options(spec, args, "", warnings), warnings


def _options(spec: Mapping, args: Mapping, within: str, warnings: list[str]) -> dict:
    return {
        name: _value(name, spec[name], value, within + name, warnings) if name in spec else value
        for name, value in args.items()
    }


def _value(name: str, option: Mapping, value: Any, field: str, warnings: list[str]) -> Any:
    if name in _LABEL_OPTIONS and isinstance(value, Mapping):
        value = _trim_labels(value, field)
    if name in _parse.NAME_OPTIONS and option.get("elements") == "str":
        value = _split_names(value)
    if isinstance(value, (list, tuple)) and option.get("type") == "list":
        element = dict(option, elements=None)
        return [_value(name, element, item, f"{field}[{at}]", warnings) for at, item in enumerate(value)]
    if isinstance(value, Mapping) and "options" in option:
        return _options(option["options"], value, field + ".", warnings)
    if isinstance(value, Mapping) and option.get("type") == "dict":
        for key, item in value.items():
            warnings += quote_warnings(f"{field}.{key}", item)
    if not isinstance(value, str) or name in _VERBATIM:
        return value
    warnings += quote_warnings(field, value)
    if (name in DURATIONS or (name, option.get("type")) == ("ttl", "int")) and not _is_number(value):
        return (seconds if option["type"] == "int" else exact_seconds)(field, value)
    return _text(name, option, value)


def _text(name: str, option: Mapping, value: str) -> str:
    if value.strip().lower() in option.get("choices", ()):
        return value.strip().lower()
    if name in _parse.NAME_OPTIONS or name in ("address", "volume"):
        return _parse.trimmed(value)
    if name == "mac":
        return _parse.mac(_parse.trimmed(value))
    if name in _FILE_CONTENT_OPTIONS and value.startswith(_text_files.MARK):
        return _text_files.unmarked(value)
    return value


def _split_names(value: Any) -> Any:
    """Split names at commas. Ansible splits only a single string, and keeps the spaces."""
    items = [value] if isinstance(value, str) else value
    if not isinstance(items, (list, tuple)):
        return value
    return [name for item in items for name in (_parse.name_list(item) if isinstance(item, str) else [item])]


def _trim_labels(labels: Mapping, field: str) -> dict:
    trimmed = {str(key).strip(): value.strip() if isinstance(value, str) else value for key, value in labels.items()}
    if len(trimmed) < len(labels):
        raise ApiError("invalid_argument", "two keys differ only in surrounding spaces", field=field)
    return trimmed


def quote_warnings(field: str, value: Any) -> list[str]:
    """Return a warning if the value is in typographic quotes, which YAML treats as part of the string."""
    if isinstance(value, str) and _text_files.is_in_typographic_quotes(value):
        return [f"{field}: the typographic quotes are part of the value. Use straight quotes if this is not intended"]
    return []


def _is_number(text: str) -> bool:
    """Return whether the text is a plain number, which Ansible converts itself."""
    try:
        float(text)
    except ValueError:
        return False
    return True
