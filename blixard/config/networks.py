"""Validates the ``[networks.NAME]`` tables and builds them from flags and variables."""

from __future__ import annotations

import re
from collections.abc import Mapping

from blixard.config.formats import FORMATS, is_network_name
from blixard.model.vm import BUILT_IN_NETWORKS

EXPECTED = 'a table of networks, each with its bridge, as in [networks.lan] with bridge = "br0"'
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")


def validation_error(value: object) -> str | None:
    """Return an error message for the first invalid table, or None if all tables are valid."""
    if not isinstance(value, dict):
        return f"expected {EXPECTED}"
    errors = (_table_error(name, table) for name, table in value.items())
    return next((text for text in errors if text is not None), None)


def _table_error(name: str, table: object) -> str | None:
    shown_name = name if _BARE_KEY.fullmatch(name) else repr(name)
    if name in BUILT_IN_NETWORKS:
        return f"{shown_name}: this name belongs to a built-in network; choose another name"
    if not is_network_name(name):
        return (
            f"{shown_name}: not a valid network name: 1 to 32 lower-case letters, digits and inner "
            "hyphens"
        )
    if not isinstance(table, dict):
        return f'{shown_name}: expected a table with bridge = "br0"'
    for key in table:
        if key != "bridge":
            return f"{shown_name}: unknown key {key!r}; known: bridge"
    if not isinstance(bridge := table.get("bridge"), str):
        return f'{shown_name}: expected bridge = "br0", the name of a bridge on the host'
    if not FORMATS["interface"].accepts(bridge):
        return f"{shown_name}.bridge: expected {FORMATS['interface'].expected}, got {bridge!r}"
    return None


def from_pairs(pairs: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Build the tables from pairs given in a flag or variable as ``lan=br0,dmz=br1``."""
    return {name: {"bridge": bridge} for name, bridge in pairs.items()}
