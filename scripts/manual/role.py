"""Generates the manual's table of the variables of an Ansible role."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import yaml

BEGIN, END = "<!-- from the role's argument_specs -->\n", "<!-- end -->\n"
_MARKUP = re.compile(r"\b[CVOM]\(([^)]*)\)")


def with_variables(page: Path, role: Path) -> str:
    """Return the page with a regenerated table between BEGIN and END."""
    before, _, rest = page.read_text().partition(BEGIN)
    after = rest.partition(END)[2]
    return f"{before}{BEGIN}{_table(role)}{END}{after}"


def _table(role: Path) -> str:
    specs = yaml.safe_load((role / "meta" / "argument_specs.yml").read_text())
    options: dict[str, dict[str, Any]] = specs["argument_specs"]["main"]["options"]
    rows = ["| variable | default | |", "|---|---|---|"]
    for name, option in options.items():
        description = option["description"]
        text = _MARKUP.sub(
            r"`\1`", description if isinstance(description, str) else " ".join(description)
        )
        rows.append(f"| `{name}` | {_default(option)} | {text} |")
    return "\n".join(rows) + "\n"


def _default(option: dict[str, Any]) -> str:
    value = option.get("default")
    if value in (None, "", []):
        return "-"
    return f"`{value if isinstance(value, str) else json.dumps(value)}`"
