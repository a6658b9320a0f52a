# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.plugin_utils._verify_plan import TEMPORARY_NETWORK, fencing_obstacles, plan
from ansible_collections.blixard.core.plugins.plugin_utils._verify_report import report

LIMITS = {"allow_emulation": False, "min_mtu": 1500, "min_mbit": 900, "max_flush_ms": 10}
LAN = {"name": "lan", "kind": "bridge", "spec": {"bridge": "br0"}, "nodes": ["a", "b"], "missing_on": [], "unavailable": {}}
LINK = {"node": "b", "migration_port": 7004, "probe_port": 7020, "mtu": 1500, "mbit_per_second": 940}
OPERATION = {"source": "a", "created_at_ms": 0, "since_ms": 2000, "progress": {"downtime_ms": 30}}
HOP = {"target": "b", "error": "", "operation": OPERATION, "connection_lost": False}
DATA = {"written": "1f", "read": "1f"}
RUNNING = {"state": "running", "since_ms": 155_000, "message": ""}
LEASE = {"lease_seconds": 30, "watchdog_seconds": 15}
HEALTHY = {
    "doctor": {"findings": []},
    "disk": {"flush_ms": [1] * 199 + [50]},
    "pool": {"flush_ms": [1]},
    "link": {"links": [LINK]},
    "guest": {"seconds": 2},
    "boot": {"seconds": 9},
    "backup": DATA,
    "replication": {"protection": {"copies": [{"node": "b", "taken_at_ms": 1, "damaged": False}]}},
    "network": {"replies": {"169.254.177.2": "full", "169.254.177.3": "full"}},
    "migration": dict(DATA, hops=[HOP], connection=True),
    "fencing": dict(DATA, was_reset=True, heartbeats=[100, 114], node="b", status=RUNNING, lease=LEASE),
}


def planned(hosts="abw", accelerator="kvm", networks=(LAN,), pools=(), **options):
    """Plan for the nodes a and b, and the witness w."""
    nodes = [
        {"name": name, "accelerator": accelerator, "member": {"address": f"{name}:7002", "witness": name == "w"}}
        for name in "abw"
    ]
    return plan({name: {"node": name, "stores": ["nas"]} for name in hosts}, nodes, networks, pools, **options)


def healthy(checks):
    return {
        host: {step["id"]: dict(HEALTHY.get(step["check"], {})) for step in checks["steps"] if host in step["hosts"]}
        for host in checks["hosts"]
    }


def problems(checks, observations=None, **limits):
    outcome = report(observations or healthy(checks), checks, **dict(LIMITS, **limits))
    rows = [row for row in outcome["report"]["results"] if row["status"] in ("warn", "fail")]
    assert outcome["report"]["passed"] == all(row["status"] == "warn" for row in rows)
    for row in rows:
        assert row["remedy"] and f"-> {row['remedy']}" in "\n".join(outcome["table"])
    return ["{status} {check} {node}: {detail}".format(**row) for row in rows]


@pytest.mark.parametrize(
    "step, change, expected",
    [
        ("disk", {"flush_ms": [1] * 197 + [50] * 3}, "warn disk a: flush latency: median 1.0 ms, 99th percentile 50.0"),
        ("link", {"links": [dict(LINK, mtu=1400)]}, "fail link a: MTU 1400"),
        ("link", {"links": [dict(LINK, migration_error="refused")]}, "fail link a: migration port 7004"),
        ("link", {"links": [dict(LINK, probe_error="refused")]}, "warn link a: bandwidth not measured"),
        ("link", {"links": [dict(LINK, mbit_per_second=None)]}, "fail link a: a connection opens, but"),
        ("link", {"links": [dict(LINK, mbit_per_second=94)]}, "warn link a: 94 Mbit/s"),
        ("boot os:1", {"error": "ends with:\n  | grub>"}, "fail boot a: ends with: | grub>"),
        ("backup nas", {"error": "no\nkey"}, "fail backup a: no key"),
        ("backup nas", {"read": "00"}, "fail backup a: the restored data differs"),
        ("backup nas", {"read": "", "written": ""}, "fail backup a: the restored data differs"),
        ("replication", {"protection": {"copies": [], "message": "full"}}, "fail replication a: no complete replica: full"),
        ("network lan", {"error": "no bridge"}, "fail network a: no bridge"),
        ("network lan", {"replies": {}}, "fail network a: no reply from the guests on b"),
        ("network lan", {"replies": {"169.254.177.3": "small"}}, "fail network a: packets of MTU 1500"),
        ("migration", {"hops": [dict(HOP, connection_lost=True)]}, "fail migration a: the open connection"),
        ("migration", {"hops": [dict(HOP, error="refused", operation={})]}, "fail migration a: refused"),
        ("migration", {"connection": False}, "warn migration a: tested without"),
        ("migration", {"read": "00"}, "fail migration a: the migrated data differs"),
        ("fencing", {"was_reset": False}, "fail fencing a: the watchdog did not"),
        ("fencing", {"node": "a"}, "fail fencing a: the guest did not fail over"),
        ("fencing", {"heartbeats": [150, 160]}, "fail fencing a: the host still ran"),
        ("fencing", {"heartbeats": [100, 129.1, 12]}, "fail fencing a: the watchdog reset the host after 29.6 s"),
        ("fencing", {"read": "00"}, "fail fencing a: the replica's data differs"),
    ],
)
def test_a_fault_gives_one_row(step, change, expected):
    checks = planned(fence_host="a", own_image="os:1")
    observations = healthy(checks)
    observations["a"][step].update(change)
    (found,) = problems(checks, observations)
    assert found.startswith(expected)


def test_emulation_fails_unless_it_is_allowed():
    assert problems(planned()) == []
    assert problems(planned(accelerator="tcg"))[0].startswith("fail kvm a")
    assert problems(planned(accelerator="tcg"), allow_emulation=True)[0].startswith("warn kvm a")


def test_a_host_that_was_lost_or_left_out_is_reported():
    checks = planned("ab")
    assert problems(checks) == ["warn host w: the node was not checked"]
    observations = dict(healthy(checks), w={})
    del observations["b"]["cleanup"]
    assert problems(checks, observations)[1:] == [
        "fail host w: the host could not be examined",
        "fail cleanup b: the host did not complete the check",
    ]


def test_an_unusable_pool_fails_without_a_step():
    mounts = [{"node": "a", "problem": "read-only"}, {"node": "b", "problem": "", "fencing": "safe"}]
    checks = planned(pools=[{"spec": {"name": "nas", "path": "/nas", "tenant": ""}, "nodes": mounts}])
    assert [step["hosts"] for step in checks["steps"] if step["check"] == "pool"] == [["b"]]
    assert problems(checks) == ["fail pool a: read-only"]


@pytest.mark.parametrize("change", [{"kind": "nat"}, {"nodes": ["a"]}, {"spec": {"tenant": "t"}}, {"spec": {"trunk": "5"}}])
def test_the_migration_uses_a_network_that_spans_all_hosts(change):
    unsuitable = dict(LAN, name="other", **change)
    for networks, expected in (([LAN, unsuitable], "lan"), ([unsuitable], TEMPORARY_NETWORK)):
        network, migration = planned(networks=networks)["steps"][-3:-1]
        assert network["subject"] == migration["network"]["subject"] == expected


def test_fencing_needs_the_name_of_a_host_that_runs_vms():
    assert "fencing" not in [step["check"] for step in planned()["steps"]]
    for name in ("w", "all", "a,b", True):
        with pytest.raises(ValueError):
            planned(fence_host=name)


def test_only_an_expendable_host_is_reset():
    def obstacles(vm="run-1", domain="1", quorum=True, watchdog=15, controller="other"):
        status = {"nodes": [{"name": "a", "watchdog_seconds": watchdog}], "message": ""}
        ha = {"status": status, "losses": [{"keeps_quorum": quorum}]}
        vms = [{"uuid": "1", "spec": {"name": vm}}]
        return fencing_obstacles({"node": "a", "boot_id": "own"}, "run", vms, [domain], ha, controller)

    assert obstacles() == []
    for change in ({"vm": "web1"}, {"domain": "2"}, {"quorum": False}, {"watchdog": 0}, {"controller": "own"}):
        assert len(obstacles(**change)) == 1


def test_a_missing_network_is_reported_with_the_reason_of_its_node():
    lan = dict(LAN, nodes=["a"], missing_on=["b"], unavailable={"b": "the host has no bridge br0"})
    assert "fail network b: the host has no bridge br0" in problems(planned(networks=[lan]))


@pytest.mark.parametrize(
    "kind, seen, remedy",
    [
        ("bridge", {"error": "quota vms of tenant t is 1", "cause": {"code": "resource_exhausted"}}, "Raise the quota"),
        ("bridge", {"error": "no free memory", "cause": {"code": "resource_exhausted"}}, "Free the resource"),
        ("bridge", {"error": "forbidden", "cause": {"code": "permission_denied"}}, "Let root"),
        ("bridge", {"replies": {}}, "Check the bridge"),
        ("vxlan", {"replies": {}}, "Open UDP port 4789"),
        ("nat", {"error": "no lease", "cause": {}}, "Let the host's firewall accept DHCP"),
    ],
)
def test_the_table_gives_the_remedy_of_the_cause_once(kind, seen, remedy):
    checks = planned(networks=[dict(LAN, kind=kind)])
    observations = healthy(checks)
    for host in "ab":
        observations[host]["network lan"] = seen
    (line,) = (line for line in report(observations, checks, **LIMITS)["table"] if "->" in line)
    assert f"-> {remedy}" in line


def test_missing_kvm_fills_one_row():
    checks = planned(accelerator="tcg")
    observations = healthy(checks)
    for host in "ab":
        observations[host]["doctor"] = {"findings": [{"level": "warn", "check": "kvm", "message": "no-VT", "remedy": "x"}]}
    table = report(observations, checks, **LIMITS)["table"]
    assert [line.split() for line in table if "kvm" in line] == [["FAIL", "kvm", "a,b", "-", "no-VT"]]
