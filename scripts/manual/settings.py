"""Generates blixard.toml(5) from the table of settings."""

from __future__ import annotations

from itertools import groupby

from blixard.config.checks import UNIMPLEMENTED
from blixard.config.keys import KEYS, Key, format_value
from blixard.config.layers import PREFIX, SHORT_VARIABLES
from manual.roff import Page


def page() -> str:
    """Return the page as roff."""
    out = Page("blixard.toml", 5, "settings of blixardd")
    out.section("DESCRIPTION")
    out.paragraph(
        "blixardd reads /etc/blixard/blixard.toml, a TOML file. Flags (--set KEY=VALUE) override "
        f"environment variables ({PREFIX} and the key's name in upper case, joined by "
        "underscores), which override the file and the defaults. In flags and variables, lists are "
        "comma separated and tables are key=value,key=value."
    )
    out.paragraph(
        "The daemon does not start if a key is unknown or a value is out of range. "
        "blixardd --check lists every problem with its line number."
    )
    for path, keys in groupby(KEYS.values(), key=lambda key: key.path[:-1]):
        out.section(f"[{'.'.join(path)}]")
        for key in keys:
            out.entry(f"{key.path[-1]} = {format_value(key.default)}", _meaning(key))
    out.section("ENVIRONMENT")
    for variable, name in SHORT_VARIABLES.items():
        out.entry(variable, f"Sets {name}.")
    out.section("EXAMPLE")
    out.example(["[node]", 'name = "node1"', "", "[vm]", 'accelerator = "kvm"'])
    out.see_also(("blixard", 1), ("blixardd", 8))
    return out.text()


def _meaning(key: Key) -> str:
    parts = [key.description, f"Accepts {key.expected}."]
    if key.name in UNIMPLEMENTED:
        parts.append(f"Not yet: {UNIMPLEMENTED[key.name].warning}.")
    return " ".join(parts)
