# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from dataclasses import asdict, replace

import pytest
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Host, Node, Options, Progress
from ansible_collections.blixard.core.plugins.module_utils._rolling_record import Record, parse
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_forecast import approval_warnings, forecast, update_warnings
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_options import read_options
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_plan import batches, quorum_obstacles
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_report import fails_run, lines, outcome
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_text import duration

HELD = {"name": "ssl", "old": "1", "new": "2", "cause": "hold", "reason": "on hold"}


def host(name, **changes):
    return replace(Host(name, name.upper(), reboot_reasons={"kernel/2": "a new kernel"}), **changes)


def nodes(voters, agents=()):
    return [Node(name, votes=name in voters, leads=name == "A") for name in (*voters, *agents)]


def plan(*steps, seconds=10):
    shown = {"way": "live", "reason": "", "bytes": 1 << 30}
    return {"steps": [dict(shown, name=name, target=target) for name, target in steps], "seconds_left": seconds}


def test_an_unfinished_host_comes_first_and_the_leader_last():
    hosts = [host("a"), host("b", reboot_reasons={}), host("c"), host("d", is_resumed=True)]
    assert batches(hosts, nodes("ABCD"), 1, Options()) == [["d"], ["c"], ["a"]]
    hosts[2] = host("c", is_controller=True)
    assert batches(hosts, nodes("ABCD"), 1, Options(at_once=9, without_majority=True)) == [["d", "a"], ["c"]]


def test_a_host_that_failed_in_service_precedes_the_host_that_was_drained():
    hosts = [host("b", is_resumed=True, was_drained=True), host("c", is_resumed=True)]
    assert batches(hosts, nodes("ABC"), 1, Options()) == [["c"], ["b"]]


def test_a_batch_has_only_as_many_voters_as_the_cluster_can_lose():
    hosts, cluster = [host(name) for name in "abcdef"], nodes("ABCDE", agents="F")
    assert batches(hosts, cluster, 2, Options(at_once=3)) == [["b", "c", "f"], ["d", "e"], ["a"]]
    assert batches(hosts, cluster, 2, Options(at_once=6, without_majority=True)) == [["b", "c", "d", "e", "f", "a"]]
    assert batches(hosts, cluster, 0, Options(at_once=2))[0] == ["b", "f"]
    assert batches([], cluster, 2, Options()) == []


def test_a_voter_needs_a_quorum_without_it():
    assert "one of its 2 voters" in quorum_obstacles("A", nodes("AB"), 0, Options())[0]
    assert not quorum_obstacles("F", nodes("AB", agents="F"), 0, Options())
    assert "unreachable: C" in quorum_obstacles("A", [*nodes("AB"), Node("C", votes=True, is_unreachable=True)], 0, Options())[0]


def test_options_may_be_strings():
    variables = {"blixard_at_once": "2", "blixard_canary": "no", "blixard_accept": "kvm,watchdog", "blixard_debian_release": 13}
    assert read_options(variables.get) == Options(at_once=2, accept=["kvm", "watchdog"], debian_release="13")


def test_a_vm_that_does_not_return_may_move_again():
    """web1 leaves a for b, and then b for elsewhere."""
    hosts = [
        host("a", drain_plan=plan(("web1", "B"), ("db1", "C")), pinned_vms=["db1"]),
        host("b", drain_plan=plan(("web2", "C"))),
        host("c", reboot_reasons={}),
    ]
    said = forecast(hosts, [["a"], ["b"]])
    assert said[:5] == ["c: nothing to do", "a: a new kernel", "  web1 to B: 1.0 GiB", "  db1 to C: 1.0 GiB", "b: a new kernel"]
    assert said[-3:] == [
        "  all:    6 migrations, 6.0 GiB, about 40 s",
        "  pinned: 5 migrations, 5.0 GiB, about 33 s",
        "  none:   4 migrations, 4.0 GiB, about 27 s",
    ]


def test_a_plan_without_an_estimate_says_so():
    said = forecast([host("a", drain_plan=plan(("web1", "B"), seconds=0))], [["a"]])
    assert said[-2] == "  none:   1 migration, 1.0 GiB" and "duration is unknown" in said[-1]


def test_the_plan_names_packages_and_held_updates():
    upgrade = host("a", reboot_reasons={}, needs_upgrade=True, packages=["nginx"], waiting_updates=[HELD])
    assert forecast([upgrade], [["a"]]) == [
        "a: 1 package to upgrade; the host is drained if a reboot becomes necessary",
        "  packages: nginx",
        "  1 update held back: ssl 2 (on hold)",
    ]
    assert "rebooted for its new kernel" in forecast([replace(upgrade, packages=["linux-image-amd64"])], [["a"]])[0]
    assert forecast([replace(upgrade, needs_upgrade=False)], []) == ["a: 1 update held back: ssl 2 (on hold)"]


def test_the_plan_has_the_warnings_of_a_drain():
    drain = plan(("web1", "B"))
    drain["steps"][0]["reason"] = "it has room; open connections will be dropped"
    said = forecast([host("a", drain_plan=drain, drain_warnings=["the link is slow"])], [["a"]])
    assert said[2:4] == ["    open connections will be dropped", "  warning: the link is slow"]


def test_the_plan_announces_that_a_held_update_fails_the_run():
    state = HostState(host("a", waiting_updates=[HELD]), Node("A"), accept=["kvm"])
    assert update_warnings([state])[0].endswith("-e blixard_accept=kvm,update/ssl")
    assert not update_warnings([replace(state, accept=["update/ssl"])])


def test_an_unknown_approved_host_is_named():
    assert approval_warnings(["a", "typo"], ["a", "b"])[0].endswith("inventory: typo")
    assert not approval_warnings(["a"], ["a", "b"])


def test_a_held_update_fails_the_run_unless_it_is_accepted():
    state = HostState(host("a", reboot_reasons={}, waiting_updates=[HELD]), Node("A"))
    accepted = replace(state, accept=["update/ssl"])
    assert fails_run(state) and not fails_run(accepted)
    assert outcome(state, 0, is_lost=False)["message"].endswith("-e blixard_accept=update/ssl")
    entry = outcome(accepted, 0, is_lost=False)
    assert entry["result"] == "incomplete"
    assert lines([entry])[-1] == "Still open: a: 1 update held back: ssl 2 (on hold)"


def test_the_report_has_a_row_and_the_details_of_each_host():
    drain = {"kind": "drain_node", "created_at_ms": 0, "since_ms": 41000}
    migration = {"vm": "web1", "direction": "away", "target": "B", "way": "live", "downtime_ms": 80, "started_at_ms": 0}
    record = Record(0, 0, 0, "6.1", "6.2", packages={"linux": ["1", "2"]}, reboot_times=[30], reboot_seconds=130)
    record = replace(record, reboot_reasons=["a new kernel"], operations={"1": drain}, migrations={"1/web1": migration})
    done = HostState(host("a"), Node("A"), progress=Progress(stages=["finish"]), record=asdict(record))
    lost = HostState(host("b"), Node("B"))
    assert lines([outcome(done, 0, is_lost=False), outcome(lost, 0, is_lost=True)]) == [
        "1 of 2 hosts rebooted",
        "HOST  RESULT  PACKAGES  VMS AWAY   REBOOT  VMS BACK  WHY",
        "a     done    1         1 in 41 s  2 min   -         a new kernel",
        "b     lost    -         -          -       -         a new kernel",
        "a:",
        "  packages: linux 1 -> 2",
        "  kernel: 6.1 -> 6.2",
        "  reboots: 1970-01-01T00:00:30+00:00",
        "  migrations: web1 to B (downtime 80 ms)",
        "b: the host became unreachable. Bring it back, and run the playbook again",
        "Still open: b: needs a reboot: a new kernel; lost",
    ]


def test_a_package_that_a_failed_upgrade_has_changed_is_not_called_not_upgraded():
    record = asdict(Record(0, 0, 0, "6.1", "6.1", packages={"bad": ["1", "2"]}))
    progress = Progress(failure="postinst", failed_stage="upgrade")
    state = HostState(host("a", reboot_reasons={}, packages=["bad", "later"]), Node("A"), progress=progress, record=record)
    assert outcome(state, 0, is_lost=False)["open"] == ["possibly not fully installed: bad", "not upgraded: later", "failed"]


def test_a_record_without_a_history_is_reported():
    stored = {"night_started_at": 0, "started_at": 0, "updated_at": 0, "old_kernel": "6.1", "kernel": "6.1", "reboot_times": [30]}
    entry = outcome(HostState(host("a"), Node("A"), record=asdict(parse(stored))), 0, is_lost=False, run_at=60)
    assert (entry["reboots"], entry["earlier_failures"], entry["interruptions"]) == (["1970-01-01T00:00:30+00:00"], [], [])
    assert lines([entry])[0] == "1 of 1 hosts rebooted, as of the run at 1970-01-01T00:01:00+00:00"


@pytest.mark.parametrize(
    ("seconds", "words"), [(0, "0 s"), (119, "119 s"), (150, "2 min"), (12000, "3 h 20 min")]
)
def test_durations(seconds, words):
    assert duration(seconds) == words
