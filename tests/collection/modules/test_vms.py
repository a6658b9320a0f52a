"""blixard_vms."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.collection.modules.conftest import SMALL, Task, names

SET = {"selector": {"set": "web"}, "purge": True, "defaults": SMALL}


def vm_entries(*vms: str) -> list[dict[str, str]]:
    return [{"name": name} for name in vms]


def test_a_set_is_planned_created_and_then_unchanged(task: Task) -> None:
    expected = [f"v{number:02}" for number in range(12)]
    defaults = {**SMALL, "state": "started", "wait_for": ["address"], "labels": {"a": 1}}
    vms = [
        *vm_entries(*expected[:-1]),
        {"name": expected[-1], "state": "stopped", "labels": {"b": 2}},
    ]
    options = {**SET, "defaults": defaults, "vms": vms}
    assert len(task("vms", check=True, **options)["diff"]) == 12
    assert names(task) == []
    created = [vm["vm"] for vm in task("vms", **options)["vms"]]
    assert [vm["spec"]["name"] for vm in created] == expected
    assert [vm["status"]["state"] for vm in created] == ["running"] * 11 + ["stopped"]
    assert created[-1]["spec"]["labels"] == {"set": "web", "a": "1", "b": "2"}
    again = task("vms", **options)
    assert (again["changed"], again["diff"], again["msg"]) == (False, [], "12 VMs unchanged")
    assert task("vms", **{**options, "vms": []})["msg"] == f"12 VMs purged ({', '.join(expected)})"


def test_purge_stays_within_labels_and_tenant(task: Task) -> None:
    task("vm", name="adopted", labels={"own": "label"}, **SMALL)
    task("vm", name="db", labels={"set": "db"}, **SMALL)
    task("vm", name="old", labels={"set": "web"}, **SMALL)
    task("vm", name="theirs", labels={"set": "web"}, tenant="acme", **SMALL)
    options = {**SET, "defaults": {"tenant": "default"}, "vms": vm_entries("adopted")}
    assert [item["name"] for item in task("vms", check=True, **options)["purged"]] == ["old"]
    assert "old" in names(task)
    assert "joins this set" in task("vms", check=True, **options)["warnings"][0]
    adopted = task("vms", **options)["vms"][0]["vm"]
    assert adopted["spec"]["labels"] == {"own": "label", "set": "web"}
    assert names(task) == ["adopted", "db", "theirs"]


@pytest.mark.parametrize(("fail_fast", "left"), [(False, ["good", "old"]), (True, ["old"])])
def test_a_failure_is_named_and_prevents_the_purge(
    task: Task, fail_fast: bool, left: list[str]
) -> None:
    task("vms", vms=vm_entries("old"), **SET)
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
        ({"vms": vm_entries("a", "a")}, "vms"),
        ({"vms": [{"name": "a"}, {"name": "b", "labels": {"set": "db"}}]}, "selector"),
    ],
)
def test_invalid_set_changes_nothing(task: Task, given: dict[str, Any], option: str) -> None:
    result = task("vms", fails=True, **{**SET, "vms": vm_entries("a"), **given})
    assert result["msg"].startswith(f"{option}: ")
    assert names(task) == []


def test_remaining_vms_are_skipped_when_the_cluster_is_unreachable(
    task: Task, short_dir: Path
) -> None:
    gone = f"unix://{short_dir}/api.sock"
    result = task("vms", fails=True, endpoint=gone, vms=vm_entries("a", "b", "c"), concurrency=1)
    assert result["msg"].startswith("1 VM failed, 2 VMs skipped")


def test_purge_stays_within_the_tenants_of_the_listed_vms(task: Task) -> None:
    for name, tenant in (("r1", "red"), ("b0", "blue"), ("d1", "default")):
        task("vm", name=name, tenant=tenant, labels={"set": "web"}, **SMALL)
    for check in (True, False):
        result = task("vms", check=check, vms=[{"name": "b1", "tenant": "blue"}], **SET)
        assert result["msg"].endswith("purged (b0)")
        assert "does not delete d1 (tenant default), r1 (tenant red)" in result["warnings"][-1]
    assert not task("vms", vms=vm_entries("b1"), **SET)["changed"]
    for vms in ([], [{"name": name, "state": "absent"} for name in ("b1", "r1")]):
        assert "tenants blue, default, red" in task("vms", vms=vms, fails=True, **SET)["msg"]
    named = {**SET, "defaults": {"tenant": "default"}}
    assert task("vms", vms=[], **named)["msg"] == "1 VM purged (d1)"
    assert names(task) == ["b1", "r1"]


@pytest.mark.parametrize("is_race", [False, True])
def test_a_set_does_not_take_over_the_vm_of_another_set(
    task: Task, monkeypatch: pytest.MonkeyPatch, is_race: bool
) -> None:
    theirs = task("vm", name="instance", labels={"set": "db"}, **SMALL)["vm"]
    if is_race:  # The other set creates the VM after this task has looked for it.
        module = "ansible_collections.blixard.core.plugins.module_utils._vms"
        monkeypatch.setattr(f"{module}.find", lambda client, name: None)
    entries: list[dict[str, Any]] = [{}, {"labels": {"a": "b"}}, {"state": "absent"}]
    for entry in entries:
        message = task("vms", fails=True, vms=[{"name": "instance", **entry}], **SET)["msg"]
        assert "belongs to the set set=db" in message
        assert ("--add-label set=web" in message) is not is_race
    assert [vm["spec"] for vm in task("vm_info")["vms"]] == [theirs["spec"]]


def test_a_static_address_of_two_items_is_refused_first(task: Task) -> None:
    defaults = {"nics": [{"network": "lan", "address": "192.0.2.40/24"}], **SMALL}
    refused = task(
        "vms", vms=[{"name": "a"}, {"name": "b"}], defaults=defaults, check=True, fails=True
    )
    assert "192.0.2.40 is listed for both a and b" in refused["msg"]
