"""Removes the spaces around names and labels, as the modules and the web UI do."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from blixard.model.syntax import parse

_LABEL_OPTIONS = ("label", "node_label")


def trim_arguments(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return a command's arguments, trimmed. A repeatable name may also be a list with commas."""
    return {name: _trim(name, value) for name, value in arguments.items()}


def _trim(name: str, value: Any) -> Any:
    if name in _LABEL_OPTIONS and isinstance(value, list):
        return ["".join(map(str.strip, item.partition("="))) or item for item in value]
    if name not in parse.NAME_OPTIONS:
        return value
    if isinstance(value, list):
        return [item for text in value for item in parse.name_list(text)]
    return parse.trimmed(value) if isinstance(value, str) else value
