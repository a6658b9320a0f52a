"""blixard_vms."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.collection.modules.conftest import SMALL, Task, names

SET = {"selector": {"set": "web"}, "purge": True, "defaults": SMALL}


def listed(*vms: str) -> list[dict[str, str]]:
    return [{"name": name} for name in vms]


def test_a_set_is_planned_created_and_then_unchanged(task: Task) -> None:
    wanted = [f"v{number:02}" for number in range(12)]
    defaults = {**SMALL, "state": "started", "wait_for": ["address"], "labels": {"a": 1}}
    vms = [*listed(*wanted[:-1]), {"name": wanted[-1], "state": "stopped", "labels": {"b": 2}}]
    given = {**SET, "defaults": defaults, "vms": vms}
    assert len(task("vms", check=True, **given)["diff"]) == 12
    assert names(task) == []
    made = [one["vm"] for one in task("vms", **given)["vms"]]
    assert [vm["spec"]["name"] for vm in made] == wanted
    assert [vm["status"]["state"] for vm in made] == ["running"] * 11 + ["stopped"]
    assert made[-1]["spec"]["labels"] == {"set": "web", "a": "1", "b": "2"}
    again = task("vms", **given)
    assert (again["changed"], again["diff"], again["msg"]) == (False, [], "12 VMs unchanged")
    assert task("vms", **{**given, "vms": []})["msg"] == "12 VMs purged"


def test_purge_stays_within_labels_and_tenant(task: Task) -> None:
    task("vm", name="adopted", labels={"own": "label"}, **SMALL)
    task("vm", name="db", labels={"set": "db"}, **SMALL)
    task("vm", name="old", labels={"set": "web"}, **SMALL)
    task("vm", name="theirs", labels={"set": "web"}, tenant="acme", **SMALL)
    given = {**SET, "defaults": {"tenant": "default"}, "vms": listed("adopted")}
    assert [one["name"] for one in task("vms", check=True, **given)["purged"]] == ["old"]
    assert "old" in names(task)
    adopted = task("vms", **given)["vms"][0]["vm"]
    assert adopted["spec"]["labels"] == {"own": "label", "set": "web"}
    assert names(task) == ["adopted", "db", "theirs"]


@pytest.mark.parametrize(("fail_fast", "left"), [(False, ["good", "old"]), (True, ["old"])])
def test_a_failure_is_named_and_prevents_the_purge(
    task: Task, fail_fast: bool, left: list[str]
) -> None:
    task("vms", vms=listed("old"), **SET)
    vms = [{"name": "bad", "memory": 1}, {"name": "good"}]
    result = task("vms", fails=True, vms=vms, fail_fast=fail_fast, concurrency=1, **SET)
    assert "\nbad: memory: " in result["msg"]
    assert (result["changed"], result["vms"][1]["skipped"]) == (not fail_fast, fail_fast)
    assert names(task) == left


@pytest.mark.parametrize(
    ("given", "option"),
    [
        ({"selector": {}}, "selector"),
        ({"concurrency": 0}, "concurrency"),
        ({"vms": listed("a", "a")}, "vms"),
        ({"vms": [{"name": "a"}, {"name": "b", "labels": {"set": "db"}}]}, "selector"),
    ],
)
def test_a_wrong_set_changes_nothing(task: Task, given: dict[str, Any], option: str) -> None:
    result = task("vms", fails=True, **{**SET, "vms": listed("a"), **given})
    assert result["msg"].startswith(f"{option}: ")
    assert names(task) == []


def test_without_a_cluster_the_rest_is_skipped(task: Task, short_dir: Path) -> None:
    gone = f"unix://{short_dir}/api.sock"
    result = task("vms", fails=True, endpoint=gone, vms=listed("a", "b", "c"), concurrency=1)
    assert result["msg"].startswith("1 VM failed, 2 VMs skipped")
