"""The option `keep` of blixard_vm_snapshot."""

from __future__ import annotations

from functools import partial

import pytest

from ansible_collections.blixard.core.plugins.module_utils._snapshot_retention import expired
from blixard.client import Client
from blixard.model.governing import Amounts, ExtraAmounts
from blixard.model.replicated.snapshots import SNAPSHOTS_MAX
from tests.collection.modules.conftest import SMALL, Task
from tests.support.programs.daemon import DaemonProcess


@pytest.mark.parametrize(
    ("last", "within_ms", "deleted"),
    [(1, 0, "abc"), (9, 0, ""), (0, 25, "ab"), (3, 15, "a"), (1, 30, "a"), (0, 5, "abcd")],
)
def test_a_snapshot_stays_if_either_rule_keeps_it(last: int, within_ms: int, deleted: str) -> None:
    snapshots = [{"name": name, "created_at_ms": 10 * at} for at, name in enumerate("abcd")]
    assert expired(snapshots, last, within_ms, now_ms=40) == list(deleted)


def test_old_snapshots_are_deleted_after_the_new_one_is_taken(task: Task) -> None:
    def names() -> list[str]:
        return [found["name"] for found in task("vm_info", name="a")["vms"][0]["snapshots"]]

    task("vm", name="a", state="started", **SMALL)
    snapshot = partial(task, "vm_snapshot", name="a")
    for name in ("manual", "auto-c", "auto-b", "auto-a"):
        snapshot(snapshot=name)
    nightly = partial(
        snapshot, snapshot="auto-d", disk_only=True, keep={"last": 2, "prefix": "auto-"}
    )
    planned = nightly(check=True)
    assert len(names()) == 4
    done = nightly()
    assert (done["snapshot"]["disk_only"], done["snapshot"]["memory"]) == (True, False)
    assert planned["pruned"] == done["pruned"] == ["auto-c", "auto-b"]
    assert planned["diff"] == done["diff"] and done["diff"]["after"] == "- auto-a\n- auto-d\n"
    assert names() == ["manual", "auto-a", "auto-d"]
    assert not nightly()["changed"]

    assert not snapshot(state="pruned", keep={"within": "1d"})["changed"]
    assert snapshot(snapshot="manual", keep={"last": 1})["pruned"] == ["auto-a"]
    assert snapshot(state="pruned", keep={"last": 1})["changed"]
    assert names() == ["auto-d"]


def snapshot_names(task: Task) -> list[str]:
    return [found["name"] for found in task("vm_info", name="a")["vms"][0]["snapshots"]]


def test_the_oldest_expired_snapshot_makes_room_at_the_limit(task: Task) -> None:
    task("vm", name="a", state="stopped", **SMALL)
    snapshot = partial(task, "vm_snapshot", name="a")
    old = [f"auto-{number}" for number in range(SNAPSHOTS_MAX - 1)]
    for name in ("manual", *old):
        snapshot(snapshot=name)

    for keep in ({"within": "1d"}, {"last": SNAPSHOTS_MAX + 1}, {"last": 1, "prefix": "man"}):
        refused = snapshot(snapshot="man-2", keep=keep, fails=True)
        assert "no further deletion" in refused["msg"] and not refused["changed"]
    assert snapshot_names(task) == ["manual", *old]

    full = snapshot(snapshot="auto-x", keep={"last": len(old), "prefix": "auto-"})
    assert full["pruned"] == old[:1]
    nightly = partial(snapshot, snapshot="auto-y", keep={"last": 3, "prefix": "auto-"})
    planned, done = nightly(check=True), nightly()
    assert planned["changed"] and planned["pruned"] == done["pruned"] == old[1:-1]
    assert planned["diff"] == done["diff"]
    assert snapshot_names(task) == ["manual", old[-1], "auto-x", "auto-y"]


def test_only_expired_snapshots_make_room_within_a_quota(task: Task, daemon: DaemonProcess) -> None:
    vm = task("vm", name="a", state="started", tenant="frugal", **SMALL)["vm"]
    snapshot = partial(task, "vm_snapshot", name="a")
    for name in "abcd":
        snapshot(snapshot=name)
    with Client(daemon.endpoint) as client:
        limits = ExtraAmounts(saved_memory_mib=3 * vm["spec"]["memory_mib"])
        client.set_quota("frugal", Amounts(), extra_limits=limits)
        refused = snapshot(snapshot="e", keep={"last": 3}, fails=True)
        assert (refused["changed"], refused["pruned"]) == (True, ["a"])
        assert snapshot(snapshot="e", keep={"last": 2})["pruned"] == ["b", "c"]
        client.remove_quota("frugal")
    assert snapshot_names(task) == ["d", "e"]


@pytest.mark.parametrize(
    "given",
    [
        {"keep": {}},
        {"keep": {"last": 0, "within": "0"}},
        {"keep": {"last": -1}},
        {"keep": {"within": "soon"}},
        {"keep": {"last": 1, "prefix": ""}},
        {"keep": {"last": 1}, "wait": False},
        {"keep": {"last": 1}, "state": "reverted"},
    ],
)
def test_unsafe_rules_are_refused_before_any_call(task: Task, given: dict[str, object]) -> None:
    assert task("vm_snapshot", fails=True, name="a", snapshot="s", **given)["msg"].startswith(
        "keep"
    )
