"""blixard_vms."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.collection.modules.conftest import SMALL, Task, names

SET = {"selector": {"set": "web"}, "purge": True, "delete_disks": True, "defaults": SMALL}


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
        ({"vms": [{"name": "a"}, {"name": "b", "former_name": "a"}]}, "former_name"),
        ({"vms": [{"name": "a"}, {"name": "b", "former_tenant": "red"}]}, "former_tenant"),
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
        module = "ansible_collections.blixard.core.plugins.module_utils._set_entry"
        monkeypatch.setattr(f"{module}.find", lambda client, name: None)
    entries: list[dict[str, Any]] = [{}, {"labels": {"a": "b"}}, {"state": "absent"}]
    for entry in entries:
        message = task("vms", fails=True, vms=[{"name": "instance", **entry}], **SET)["msg"]
        assert "belongs to the set set=db" in message
        advises_move = not is_race and "state" not in entry
        assert ('former_selector: {"set": "db"}' in message) is advises_move
    assert [vm["spec"] for vm in task("vm_info")["vms"]] == [theirs["spec"]]


def test_a_static_address_of_two_items_is_refused_first(task: Task) -> None:
    defaults = {"nics": [{"network": "lan", "address": "192.0.2.40/24"}], **SMALL}
    refused = task(
        "vms", vms=[{"name": "a"}, {"name": "b"}], defaults=defaults, check=True, fails=True
    )
    assert "192.0.2.40 is listed for both a and b" in refused["msg"]


def test_an_entry_renames_its_vm_once(task: Task) -> None:
    uuid = task("vms", vms=vm_entries("old"), **SET)["vms"][0]["vm"]["uuid"]
    vms = [{"name": "new", "former_name": "old"}, {"name": "fresh", "former_name": "never"}]
    planned = task("vms", vms=vms, check=True, **SET)
    assert (planned["purged"], names(task)) == ([], ["old"])
    assert "name: old" in planned["diff"][0]["before"]
    assert "name: new" in planned["diff"][0]["after"]
    assert task("vms", vms=vms, **SET)["vms"][0]["vm"]["uuid"] == uuid
    assert names(task) == ["fresh", "new"]
    task("vm", name="old", labels={"set": "db"}, **SMALL)
    assert not task("vms", vms=vms, **SET)["changed"]
    task("vm", name="old", labels={"set": "web"})
    assert "both old and new exist" in task("vms", vms=vms, fails=True, **SET)["msg"]
    assert names(task) == ["fresh", "new", "old"]


def test_a_former_name_takes_no_vm_from_another_set(task: Task) -> None:
    task("vm", name="old", labels={"set": "db"}, **SMALL)
    entries: list[dict[str, Any]] = [{}, {"state": "absent", "former_selector": {"set": "db"}}]
    for entry in entries:
        vms = [{"name": "new", "former_name": "old", **entry}]
        assert "belongs to the set set=db" in task("vms", vms=vms, fails=True, **SET)["msg"]
    assert names(task) == ["old"]


@pytest.mark.parametrize("is_giver_first", [True, False])
@pytest.mark.parametrize(
    ("selector", "entry"),
    [
        ({"team": "blue"}, {"tenant": "blue", "former_tenant": "default"}),
        ({"app": "shop"}, {"former_selector": {"team": "red"}}),
        (
            {"team": "blue"},
            {"name": "sql", "former_name": "db", "former_selector": {"team": "red"}},
        ),
    ],
)
def test_an_entry_moves_to_another_set_with_its_disks(
    task: Task, selector: dict[str, str], entry: dict[str, Any], is_giver_first: bool
) -> None:
    giver = partial(task, "vms", selector={"team": "red"}, purge=True, defaults=SMALL)
    taker = partial(task, "vms", selector=selector, purge=True, vms=[{"name": "db", **entry}])
    uuid = giver(vms=[{"name": "db", "labels": {"own": "label"}}])["vms"][0]["vm"]["uuid"]
    for check in (True, False):
        refused = giver(vms=vm_entries("other"), check=check, fails=True)
        assert "listed: db. If a VM moves to another set, name it in purge_except" in refused["msg"]
    assert names(task) == ["db"]

    tasks = [partial(giver, vms=[], purge_except=["db"], delete_disks=True), taker]
    for check, changes in ((True, 1), (False, 1), (False, 0)):
        results = [run(check=check) for run in (tasks if is_giver_first else tasks[::-1])]
        assert [result["purged"] for result in results] == [[], []]
        assert sum(len(result["diff"]) for result in results) == changes
    (vm,) = task("vm_info")["vms"]
    assert (vm["uuid"], vm["tenant"]) == (uuid, entry.get("tenant", "default"))
    assert vm["spec"]["name"] == entry.get("name", "db")
    assert vm["spec"]["labels"] == {"own": "label", **selector}
    assert not giver(vms=[])["changed"]


def test_no_empty_vm_replaces_one_that_the_token_cannot_see(task: Task) -> None:
    task("vm", name="old", tenant="red", **SMALL)
    token = task("token", name="blue", role="operator", tenants=["blue"])["secret"]
    vms = [{"name": "new", "tenant": "blue", "former_name": "old", "former_tenant": "red"}]
    refused = task("vms", vms=vms, token=token, fails=True, **SET)
    assert "needs a token for both tenants" in refused["msg"]
    assert names(task) == ["old"]


def test_the_info_modules_return_the_space_of_disks(task: Task) -> None:
    task("vm", name="sized", disks=[{"volume": "sized-data", "size": "1MiB"}], **SMALL)
    (vm,) = task("vm_info", space=True)["vms"]
    assert sorted(entry["kind"] for entry in vm["space"]) == ["root_disk", "volume"]
    (volume,) = task("volume_info", name="sized-data", space=True)["volumes"]
    assert [(entry["vm"], entry["size_bytes"]) for entry in volume["space"]] == [("sized", 2**20)]
    (node,) = task("node_info", space=True)["nodes"]
    assert sum(entry["vm"] == "sized" for entry in node["space"]) == 2
    task("vm", name="sized", state="absent")
    task("volume", name="sized-data", state="absent")
