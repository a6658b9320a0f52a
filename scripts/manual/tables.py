"""Tables in pages of the manual that follow the code: the client's methods, and the metrics."""

from __future__ import annotations

import inspect
import re
from pathlib import Path

from blixard.client import AsyncClient
from blixard.observability.metrics import Metrics

BEGIN, END = "<!-- from the code -->\n", "<!-- end -->\n"
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`:])")
_SUFFIXES = {"counter": "_total", "info": "_info"}


def with_table(page: Path, rows: list[str]) -> bytes:
    """The page with these rows between the two marks."""
    before, _, rest = page.read_text().partition(BEGIN)
    table = "".join(f"{row}\n" for row in rows)
    return f"{before}{BEGIN}{table}{END}{rest.partition(END)[2]}".encode()


def methods() -> list[str]:
    """Each public method with what it has to be given, and the first sentence on it."""
    rows = ["| method | |", "|---|---|"]
    for cls in (*AsyncClient.__mro__[1:], AsyncClient):
        for name in vars(cls):
            if not name.startswith("_") and callable(function := getattr(AsyncClient, name)):
                first = (inspect.getdoc(function) or "").partition("\n\n")[0]
                said = _SENTENCE_END.split(" ".join(first.split()))[0].replace("``", "`")
                rows.append(f"| `{name}({_arguments(function)})` | {said} |")
    return rows


def _arguments(function: object) -> str:
    assert callable(function)
    given = [one for one in inspect.signature(function).parameters.values() if one.name != "self"]
    needed = [
        f"{one.name}=" if one.kind is one.KEYWORD_ONLY else one.name
        for one in given
        if one.default is one.empty and one.kind is not one.VAR_KEYWORD
    ]
    return ", ".join(needed + ["..."] * (len(needed) < len(given)))


def metrics() -> list[str]:
    """Each metric but those of the process, which are the usual ones."""
    registry = Metrics(version="", node="").registry
    # Only who made a metric knows its labels before it has a value.
    labels = {
        name: getattr(collector, "_labelnames", ())
        for name, collector in registry._names_to_collectors.items()
    }
    rows = ["| metric | type | labels | |", "|---|---|---|---|"]
    for family in sorted(registry.collect(), key=lambda family: family.name):
        if not family.name.startswith("blixard_process_"):
            name = family.name + _SUFFIXES.get(family.type, "")
            named = labels.get(name) or (family.samples[0].labels if family.type == "info" else ())
            kind = {"unknown": "untyped", "info": "gauge"}.get(family.type, family.type)
            rows.append(f"| `{name}` | {kind} | {', '.join(named)} | {family.documentation} |")
    return rows
