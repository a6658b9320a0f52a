# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.plugin_utils._rolling import (
    duration,
    faults,
    forecast,
    table,
    batches,
)


def work(host, **changes):
    shown = {
        "host": host,
        "node": host.upper(),
        "due": True,
        "left": False,
        "steers": False,
        "why": ["a new kernel"],
        "packages": [],
        "plan": None,
        "homes": [],
    }
    return dict(shown, **changes)


def seen(voters, agents=(), can_miss=1, leader="A"):
    members = [{"name": name, "votes": name in voters, "leads": name == leader} for name in (*voters, *agents)]
    return {"nodes": [{"name": one["name"], "member": one} for one in members], "can_miss": can_miss}


def plan(*steps, seconds=10):
    shown = {"way": "live", "reason": "", "bytes": 1 << 30}
    steps = [dict(shown, name=name, target=target) for name, target in steps]
    return {"steps": steps, "seconds_left": seconds}


def test_the_leader_comes_last_and_who_was_left_half_way_first():
    works = [work("a"), work("b", due=False), work("c"), work("d", left=True)]
    assert batches(works, seen("ABCD")) == [["d"], ["c"], ["a"]]
    works[2]["steers"] = True
    assert batches(works, seen("ABCD"), at_once=9, without_majority=True) == [["d", "a"], ["c"]]


def test_a_host_that_failed_in_service_precedes_the_host_that_was_drained():
    works = [work("b", left=True), work("c", left=True, cordoned=True)]
    assert batches(works, seen("ABC")) == [["c"], ["b"]]


def test_a_host_that_cannot_be_compared_is_faulty():
    results = [{"regressions": []}, {"unreachable": True, "msg": "no route"}, {"regressions": [{"id": "kvm"}], "msg": "kvm: lost"}]
    found = faults(results, "abc", ["watchdog"])
    assert list(found) == ["b", "c"]
    assert found["b"].endswith("no route") and found["c"].endswith("blixard_accept=watchdog,kvm")


def test_voters_go_as_far_as_the_cluster_can_miss_them():
    works = [work(host) for host in "abcdef"]
    cluster = seen("ABCDE", agents="F", can_miss=2)
    assert batches(works, cluster, at_once=3) == [["b", "c", "f"], ["d", "e"], ["a"]]
    assert batches(works, cluster, at_once=6, without_majority=True) == [["b", "c", "d", "e", "f", "a"]]
    assert batches(works, dict(cluster, can_miss=0), at_once=2)[0] == ["b", "f"]
    assert batches([], cluster) == []


def test_a_vm_that_does_not_return_may_move_again():
    """web1 leaves a for b, and then b for elsewhere."""
    works = [
        work("a", plan=plan(("web1", "B"), ("db1", "C")), homes=["db1"]),
        work("b", plan=plan(("web2", "C"))),
        work("c", due=False),
    ]
    said = forecast(works, [["a"], ["b"]]).splitlines()
    assert said[:5] == [
        "c: nothing to do",
        "a: a new kernel",
        "  web1 to B: 1.0 GiB",
        "  db1 to C: 1.0 GiB",
        "b: a new kernel",
    ]
    assert said[-3:] == [
        "  pinned: 5 migrations, 5.0 GiB, about 33 s",
        "  all:    6 migrations, 6.0 GiB, about 40 s",
        "  none:   4 migrations, 4.0 GiB, about 27 s",
    ]


def test_what_need_not_be():
    upgrade = work("a", why=[], packages=["nginx"])
    assert forecast([upgrade], [["a"]]) == (
        "a: 1 package to upgrade; the host is drained if a reboot becomes necessary\n  packages: nginx"
    )
    assert "rebooted for its new kernel" in forecast([dict(upgrade, packages=["linux-image-amd64"])], [["a"]])
    assert forecast([work("a", due=False)], []) == "a: nothing to do"


def test_a_table_has_a_line_for_each_host():
    ended = {"created_at_ms": 0, "since_ms": 41000}
    drain = dict(ended, steps=[{"way": "live", "state": "done"}, {"way": "leave", "state": "done"}])
    outcomes = [
        {
            "host": "node1",
            "result": "done",
            "why": ["a new kernel"],
            "packages": ["linux-image-amd64"],
            "drain": drain,
            "rebooted": True,
            "reboot_seconds": 130,
            "return": None,
            "notes": ["VM web1 stays on node node2: no room"],
            "message": "",
        },
        {"host": "node2", "result": "lost", "message": "it did not answer any more"},
    ]
    assert table(outcomes).splitlines() == [
        "1 of 2 hosts rebooted",
        "HOST   RESULT  PACKAGES  VMS AWAY   REBOOT  VMS BACK  WHY",
        "node1  done    1         1 in 41 s  2 min   -         a new kernel",
        "node2  lost    -         -          -       -         -",
        "node1: VM web1 stays on node node2: no room",
        "node2: it did not answer any more",
    ]


def test_the_table_counts_a_host_that_an_earlier_run_has_rebooted():
    outcome = {"host": "node1", "result": "done", "resumed": True, "rebooted": False, "message": ""}
    assert table([outcome]).splitlines() == [
        "0 of 1 hosts rebooted, and 1 resumed from an earlier run",
        "HOST   RESULT  PACKAGES  VMS AWAY  REBOOT            VMS BACK  WHY",
        "node1  done    -         -         no longer needed  -         unfinished in an earlier run",
    ]


@pytest.mark.parametrize(
    ("seconds", "words"), [(0, "0 s"), (119, "119 s"), (150, "2 min"), (12000, "3 h 20 min")]
)
def test_durations(seconds, words):
    assert duration(seconds) == words
