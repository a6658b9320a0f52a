"""Diffs in check mode, including for resources that an earlier task would have created."""

from __future__ import annotations

from functools import partial

from tests.collection.modules.conftest import SMALL, Task


def test_a_new_vm_whose_image_is_missing_has_a_diff(task: Task) -> None:
    options = {"image": "later:1", "memory": "1GiB", "labels": {"a": "b"}, "state": "running"}
    result = task("vm", check=True, name="new", user_data="#!/bin/sh\necho hush", **options)
    assert "later:1" in result["warnings"][0]
    assert result["diff"]["before"] == ""
    assert result["diff"]["after"].splitlines() == [
        'name: "new"',
        'labels: {"a": "b"}',
        'image: "later:1"',
        "memory_mib: 1024",
        'user_data: "(hidden)"',
        'power: "running"',
    ]
    (diff,) = task("vms", check=True, vms=[{"name": "new", **options}])["diff"]
    assert 'image: "later:1"' in diff["after"]


def test_an_existing_vm_whose_disc_is_missing_has_a_diff(task: Task) -> None:
    task("vm", name="old", **SMALL)
    diff = task("vm", check=True, name="old", cdrom="later:1", memory=96)["diff"]
    assert diff["before"] == 'name: "old"\nmemory_mib: 64\ncdrom: ""\n'
    assert diff["after"] == 'name: "old"\nmemory_mib: 96\ncdrom: "later:1"\n'


def test_a_snapshot_of_a_missing_vm_has_a_diff(task: Task) -> None:
    result = task("vm_snapshot", check=True, name="later", snapshot="first", keep={"last": 1})
    assert 'name: "first"' in result["diff"]["after"] and len(result["warnings"]) == 1


def test_the_diff_of_a_node_has_the_reason(task: Task) -> None:
    node = partial(task, "node", name="n1")
    planned = node(check=True, state="cordoned", reason="fan")["diff"]
    assert planned["after"] == "state: cordoned\nreason: fan\n"
    try:
        assert node(state="cordoned", reason="fan")["diff"] == planned
        assert (
            "reason: disk\n" in node(check=True, state="cordoned", reason="disk")["diff"]["after"]
        )
    finally:
        back = node(state="active")["diff"]
    assert back["before"].endswith("reason: fan\n") and back["after"] == "state: active\n"
    assert "reason: fan\n" in node(check=True, state="drained", reason="fan")["diff"]["after"]
