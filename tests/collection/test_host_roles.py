"""The roles that work on inventory hosts call those hosts' daemons, and agree with them."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jinja2
import pytest
import yaml

from blixard.hypervisor.libvirt.host.outdated_qemu import survey_qemu
from tests.collection.conftest import ROOT
from tests.support.programs.stand_in_guest import stand_in_guest

ROLES = ROOT / "ansible_collections/blixard/core/roles"
COVERED_BY_AN_INCLUDE = {"cluster": {"enter", "evacuate", "join", "part", "remove_member"}}


def calls_without_environment(tasks: list[dict[str, Any]]) -> Iterator[str]:
    for task in tasks:
        if "host_environment" in str(task.get("environment")):
            continue
        for section in ("block", "rescue", "always"):
            yield from calls_without_environment(task.get(section, []))
        runs_cli = re.search(r"'blixard',", str(task.get("ansible.builtin.command")))
        if runs_cli or any(key.startswith("blixard.core.") for key in task):
            yield task["name"]


@pytest.mark.parametrize(
    "role",
    [
        "cluster",
        "etcd",
        "live_import",
        "maintenance_lock",
        "node",
        "rebuild_cluster",
        "recover",
        "recover_site",
        "rolling_migration",
    ],
)
def test_no_task_follows_the_endpoint_of_the_controller(role: str) -> None:
    for file in (ROLES / role / "tasks").rglob("*.yml"):
        if file.stem not in COVERED_BY_AN_INCLUDE.get(role, ()):
            assert not list(calls_without_environment(yaml.safe_load(file.read_text()))), file


def conditions(node: object) -> Iterator[object]:
    if isinstance(node, list):
        for item in node:
            yield from conditions(item)
    elif isinstance(node, dict):
        for key, value in node.items():
            if key in ("when", "changed_when", "failed_when", "until", "that"):
                yield from value if isinstance(value, list) else [value]
            else:
                yield from conditions(value)


def test_conditions_suit_ansible_before_2_19() -> None:
    """Those versions put a condition into an if statement, where an inline if needs parentheses."""
    invalid = []
    for file in (*ROLES.glob("*/tasks/**/*.yml"), *ROLES.parent.glob("playbooks/*.yml")):
        for condition in conditions(yaml.safe_load(file.read_text())):
            try:
                jinja2.Environment(autoescape=True).parse(f"{{% if {condition} %}}{{% endif %}}")
            except jinja2.TemplateSyntaxError:
                invalid.append(f"{file}: {condition}")
    assert not invalid


def test_role_and_daemon_find_the_same_outdated_guests(tmp_path: Path) -> None:
    with stand_in_guest(tmp_path, "exited", outdated=True):
        (tmp_path / "starting.pid").touch()
    with (
        stand_in_guest(tmp_path, "old", outdated=True) as pid,
        stand_in_guest(tmp_path, "new", outdated=False),
    ):
        assert survey_qemu(tmp_path).outdated == {"old": pid}
        script = ROLES / "rolling_migration/files/outdated_guests.sh"
        assert (
            subprocess.check_output(["sh", script, tmp_path], stderr=subprocess.STDOUT) == b"old\n"
        )
