"""Writes the same YAML as PyYAML, about fifty times faster.

Calls such as ApplyVm, including dry runs, return a resource as YAML before and after the change,
for use in a diff. PyYAML's pure-Python emitter would dominate the time for such a call. This module
writes documents whose scalars are all integers, booleans or simple strings (see `_PLAIN`). That
covers nearly all documents, and any other document is passed to PyYAML.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import yaml

# Matches strings that YAML can hold without quotes: they start with no special character, and
# contain nothing that could end the value or wrap it onto another line.
_PLAIN = re.compile(r"[A-Za-z0-9/]([A-Za-z0-9/._:@+-]*[A-Za-z0-9/._@+-])?")
# Empty keys and long keys are left to PyYAML. It writes an empty key, or a key of about 128
# characters or more, in a special form that starts with "? ".
_KEY_LENGTH_MAX = 100
# The patterns of the values that YAML 1.1 does not read as strings, indexed by the value's first
# character.
_IMPLICIT_RESOLVERS: Mapping[str, list[tuple[str, Any]]] = yaml.SafeDumper.yaml_implicit_resolvers


class _NotPlain(Exception):
    """Raised for a value that PyYAML has to write."""


def dump(value: Mapping[str, object]) -> str:
    """Return the mapping as block-style YAML, preserving its order."""
    if not value:
        return "{}\n"
    lines: list[str] = []
    try:
        _write_mapping(value, "", lines)
    except _NotPlain:
        return str(yaml.safe_dump(value, sort_keys=False, allow_unicode=True))
    lines.append("")
    return "\n".join(lines)


def _write_mapping(value: Mapping[str, object], indent: str, lines: list[str]) -> None:
    for key, item in value.items():
        if not 0 < len(key) <= _KEY_LENGTH_MAX:
            raise _NotPlain
        if isinstance(item, dict) and item:
            lines.append(f"{indent}{_format_string(key)}:")
            _write_mapping(item, indent + "  ", lines)
        elif isinstance(item, list) and item:
            lines.append(f"{indent}{_format_string(key)}:")
            _write_sequence(item, indent, lines)
        else:
            lines.append(f"{indent}{_format_string(key)}: {_format_scalar(item)}")


def _write_sequence(items: list[object], indent: str, lines: list[str]) -> None:
    for item in items:
        if isinstance(item, dict) and item:
            first = len(lines)
            _write_mapping(item, indent + "  ", lines)
            # The first key follows the dash, which replaces its indentation.
            lines[first] = f"{indent}- {lines[first][len(indent) + 2 :]}"
        elif isinstance(item, list) and item:
            raise _NotPlain
        else:
            lines.append(f"{indent}- {_format_scalar(item)}")


def _format_scalar(value: object) -> str:
    if isinstance(value, str):
        return _format_string(value)
    if value is True or value is False:
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if value == {}:
        return "{}"
    if value == []:
        return "[]"
    raise _NotPlain


@lru_cache(maxsize=4096)  # the keys, and most values, are the same in every document
def _format_string(value: str) -> str:
    if not value:
        return "''"
    if not _PLAIN.fullmatch(value):
        raise _NotPlain
    for _, pattern in _IMPLICIT_RESOLVERS.get(value[0], ()):
        if pattern.match(value):
            return f"'{value}'"
    return value
