"""The option `keep` of blixard_vm_snapshot."""

from __future__ import annotations

from functools import partial

import pytest

from ansible_collections.blixard.core.plugins.module_utils._snapshot_retention import expired
from tests.collection.modules.conftest import SMALL, Task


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
