"""The rolling role checks the quorum immediately before it drains or reboots a host.

Another host can fail during any longer task, which outdates an earlier check. The test follows the
role's includes, and recognizes tasks by their modules and arguments.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

import pytest
import yaml

from tests.support.programs.daemon import ROOT

TASKS = ROOT / "ansible_collections/blixard/core/roles/rolling_migration/tasks"
INSTANT_MODULES = {"assert", "debug", "fail", "set_fact", "blixard_maintenance_lock"}


class Task(NamedTuple):
    """A task, with its own conditions and those of the enclosing includes and blocks."""

    name: str
    module: str
    arguments: Any
    conditions: frozenset[str]


@cache
def load(file: str) -> list[dict[str, Any]]:
    return yaml.safe_load((TASKS / file).read_text())


def flatten(entries: list[dict[str, Any]], inherited: frozenset[str]) -> Iterator[Task]:
    """Yield the tasks of a run without failures. An include of custom tasks is one task."""
    for entry in entries:
        when = entry.get("when", [])
        conditions = inherited.union(map(str, when if isinstance(when, list) else [when]))
        if "block" in entry:
            yield from flatten(entry["block"] + entry.get("always", []), conditions)
            continue
        (key,) = (key for key in entry if "." in key)
        module, arguments = key.rpartition(".")[2], entry[key]
        file = arguments.get("file") if isinstance(arguments, dict) else arguments
        if module in {"include_tasks", "import_tasks"} and "{{" not in file:
            yield from flatten(load(file), conditions)
        else:
            yield Task(entry["name"], module, arguments, conditions)


def reboots(task: Task) -> bool:
    is_deferred = task.module == "command" and "blixard_reboot_command" in str(task.arguments)
    return task.module == "reboot" or is_deferred


def drains(task: Task) -> bool:
    is_drain = task.module == "blixard_node" and task.arguments.get("state") == "drained"
    return is_drain and "deadline" in task.arguments  # A forecast has no deadline.


def checks_quorum(task: Task) -> bool:
    is_lock = task.module == "blixard_maintenance_lock"
    return is_lock and "nodes" in task.arguments and "keep" in task.arguments.get("quorum", "")


@pytest.mark.parametrize("disrupts", [reboots, drains])
def test_no_long_task_follows_the_last_quorum_check(disrupts: Callable[[Task], bool]) -> None:
    tasks = list(flatten(load("main.yml"), frozenset()))
    assert any(map(disrupts, tasks))
    current_checks: list[Task] = []
    for task in tasks:
        if disrupts(task):
            is_checked = any(check.conditions <= task.conditions for check in current_checks)
            assert is_checked, f"no quorum check immediately precedes '{task.name}'"
        elif checks_quorum(task):
            current_checks.append(task)
        elif task.module not in INSTANT_MODULES:
            current_checks.clear()
