"""The rolling role checks the quorum immediately before it drains or reboots a host.

Another host can fail during any longer task, which outdates an earlier check. The role also
checks the earlier hosts, and whether the host can boot. The tests follow the role's includes, and
recognize tasks by their modules and arguments.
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


def checks_boot(task: Task) -> bool:
    return task.module == "command" and "'bootable'" in str(task.arguments)


def compares_earlier_hosts(task: Task) -> bool:
    return task.module == "blixard_node_health_info" and "hostvars" in task.arguments["name"]


@pytest.mark.parametrize(
    ("disrupts", "checks", "condition"),
    [
        (reboots, checks_boot, "blixard_check_host | bool"),
        (reboots, compares_earlier_hosts, "blixard_passed_hosts | length > 0"),
        (drains, compares_earlier_hosts, "blixard_passed_hosts | length > 0"),
    ],
)
def test_hosts_are_checked_after_the_last_change_before_a_disruption(
    disrupts: Callable[[Task], bool], checks: Callable[[Task], bool], condition: str
) -> None:
    current_checks: list[Task] = []
    for task in flatten(load("main.yml"), frozenset()):
        if disrupts(task):
            allowed = task.conditions | {condition}
            is_checked = any(check.conditions <= allowed for check in current_checks)
            assert is_checked, f"no current check precedes '{task.name}'"
        elif checks(task):
            current_checks.append(task)
        elif "blixard_tracked_file" in str(task.arguments):  # an upgrade, or custom tasks
            current_checks.clear()


def test_the_reason_for_a_reboot_is_checked_again_afterwards() -> None:
    tasks = list(flatten(load("main.yml"), frozenset()))
    reboot = next(index for index, task in enumerate(tasks) if task.module == "reboot")
    (check,) = (task for task in tasks[reboot:] if "the reason remains" in str(task.arguments))
    assert "blixard_rebooted is defined and blixard_detects_reasons" in check.conditions
