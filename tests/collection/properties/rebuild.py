"""Exports a cluster, and checks that the playbook builds an equal cluster."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from blixard.client import Client
from tests.collection.properties.cluster import ROOT, Result, Site, empty_site, outcome
from tests.collection.properties.exceptions import NOT_EXPORTED, is_listed
from tests.collection.properties.settings import Snapshot, changes
from tests.collection.properties.values import Options


@dataclass
class Export:
    """An exported playbook, the state that it describes, and its results on that cluster."""

    playbook: str
    warnings: tuple[str, ...]
    variables: Options
    snapshot: Snapshot
    results: dict[str, Result]


def export(site: Site) -> Export:
    """Export a cluster, and check the playbook there with VM variables that would erase values."""
    with Client(site.endpoint, on_warning=lambda _: None) as client:
        reply = client.export_playbook()
    playbook, state = reply.playbook.replace(str(site.root), ROOT), site.snapshot()
    variables = {name: value for name in reply.variables if (value := _variable(name, state))}
    erasing = {name: "" for name in variables if name.startswith("vm_")}
    results = site.play(playbook, erasing, check=True)
    return Export(playbook, reply.warnings, variables, state, results)


def _variable(name: str, state: Snapshot) -> Any:
    kind, resource, option = name.split("_", 2)
    if kind == "image":
        return option.endswith("path") and f"{ROOT}/{resource}"
    key = f"{kind.replace('notification', 'notification_target')}/{resource}:{option}"
    return state.get(key) or {k[len(key) + 1 :]: state[k] for k in state if k.startswith(key)}


def rebuild_faults(exported: Export) -> list[str]:
    """Run the playbook on an empty cluster, and describe each failure and each difference."""
    with empty_site() as site:
        checked = site.play(exported.playbook, exported.variables, check=True)
        applied = site.play(exported.playbook, exported.variables)
        differences = changes(exported.snapshot, site.snapshot())
    runs = (
        ("on the original cluster", exported.results, {"ok"}),
        ("in check mode", checked, {"ok", "changed"}),
        ("on an empty cluster", applied, {"ok", "changed"}),
    )
    failures = [
        f"{task} {where}: {result['msg']}"
        for where, results, allowed in runs
        for task, result in results.items()
        if outcome(result) not in allowed
        and not (_is_announced(exported, task, result) or _needs_mount(exported, result))
    ]
    if failures or "failed" in map(outcome, applied.values()):
        return failures
    return [
        f"{key} is {value} instead of {exported.snapshot.get(key)}"
        for key, value in differences.items()
        if not is_listed(NOT_EXPORTED, key)
    ]


def _is_announced(exported: Export, task: str, result: Result) -> bool:
    """Return whether a warning names the VM that is away from home, or the unavailable pool."""
    subjects = re.findall(r"(VM \S+(?= is on )|pool \S+ is not available)", str(exported.warnings))
    return any(
        task == subject or (subject.startswith("pool") and subject in result["msg"])
        for subject in subjects
    )


def _needs_mount(exported: Export, result: Result) -> bool:
    """Return whether a task failed because its pool requires a mount point, which no site has.

    The original pool stays available after it has lost ``plain_directory``, because only a new pool
    must be a mount point.
    """
    found = re.search(r"pool (\S+) is not available .*: nothing is mounted", result["msg"])
    return found is not None and f"pool/{found[1]}:plain_directory" not in exported.snapshot
