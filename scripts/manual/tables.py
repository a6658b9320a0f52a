"""Generates the manual's tables of client methods, metrics, feature exclusions and activities."""

from __future__ import annotations

import inspect
import re
import tomllib
from pathlib import Path

from blixard.client import AsyncClient
from blixard.observability.metrics import Metrics
from blixard.state.activities.admissions import NODE_ADMISSIONS, VM_ADMISSIONS
from blixard.state.activities.traits import NODE_TRAITS, TRAITS

BEGIN, END = "<!-- from the code -->\n", "<!-- end -->\n"
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`:])")
_SUFFIXES = {"counter": "_total", "info": "_info"}


def with_table(page: Path, rows: list[str]) -> bytes:
    """Return the page with `rows` between BEGIN and END."""
    before, _, rest = page.read_text().partition(BEGIN)
    table = "".join(f"{row}\n" for row in rows)
    return f"{before}{BEGIN}{table}{END}{rest.partition(END)[2]}".encode()


def exclusions() -> list[str]:
    """Return a row for each pair of features that exclude each other."""
    table = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())
    rows = ["| a VM with | and | effect | remedy |", "|---|---|---|---|"]
    for row in table["exclusion"]:
        rows.append(f"| {' | '.join(row['features'])} | {row['effect']} | {row['remedy']} |")
    return rows


def activities() -> list[str]:
    """Return the tables of activities, and of the actions that the activities hold up."""
    rows = ["## Actions", "", "| action | is refused during | waits for |", "|---|---|---|"]
    for action, row in VM_ADMISSIONS.items():
        rows.append(f"| {action} | {', '.join(row.refused)} | {', '.join(row.waits)} |")
    for node_action, node_row in NODE_ADMISSIONS.items():
        rows.append(
            f"| node: {node_action} | {', '.join(node_row.refused)} | {', '.join(node_row.waits)} |"
        )
    rows += ["", "## Activities", ""]
    rows.append(
        "| activity | effects | reserves | the disks are | at a host shutdown "
        "| at the node's removal |"
    )
    rows.append("|---|---|---|---|---|---|")
    for activity, traits in TRAITS.items():
        cells = (", ".join(traits.reserves), traits.disks, traits.at_shutdown, traits.at_removal)
        rows.append(f"| {activity} | {', '.join(traits.effects)} | {' | '.join(cells)} |")
    for node_activity, fates in NODE_TRAITS.items():
        rows.append(f"| node: {node_activity} | | | | {fates.at_shutdown} | {fates.at_removal} |")
    return rows


def methods() -> list[str]:
    """Return a row for each public method, with its required arguments and first doc sentence."""
    rows = ["| method | |", "|---|---|"]
    for cls in (*AsyncClient.__mro__[1:], AsyncClient):
        for name in vars(cls):
            if not name.startswith("_") and callable(function := getattr(AsyncClient, name)):
                first = (inspect.getdoc(function) or "").partition("\n\n")[0]
                summary = _SENTENCE_END.split(" ".join(first.split()))[0].replace("``", "`")
                rows.append(f"| `{name}({_arguments(function)})` | {summary} |")
    return rows


def _arguments(function: object) -> str:
    assert callable(function)
    given = [
        parameter
        for parameter in inspect.signature(function).parameters.values()
        if parameter.name != "self"
    ]
    needed = [
        f"{parameter.name}=" if parameter.kind is parameter.KEYWORD_ONLY else parameter.name
        for parameter in given
        if parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD
    ]
    return ", ".join(needed + ["..."] * (len(needed) < len(given)))


def metrics() -> list[str]:
    """Return a row for each metric, except the standard process metrics."""
    registry = Metrics(version="", node="").registry
    # Until a metric has a sample, only its collector knows the label names.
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
