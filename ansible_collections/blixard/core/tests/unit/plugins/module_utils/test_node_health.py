# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _node_health
from ansible_collections.blixard.core.plugins.module_utils._health_comparison import describe, regressions

NODE = {"name": "n1", "accelerator": "kvm", "networks": ["lan"]}


def pools(own="", other="", fencing="safe"):
    mounts = [{"node": "n1", "problem": own, "fencing": fencing, "fencing_reason": "nolock"}, {"node": "n2", "problem": other}]
    return [{"spec": {"name": "nas"}, "nodes": mounts}]


def gpus(*addresses):
    return [{"classes": ["gpu"], "device": {"id": "10de:2236", "address": address, "blocker": ""}} for address in addresses]


def problems(kind, subject, node="n1"):
    return [{"kind": kind, "subject": subject, "node": node, "summary": "bad", "detail": "", "remedy": "repair"}]


def health(qemu="ok", **changes):
    reports = {
        "nodes": [NODE],
        "networks": [{"spec": {"name": "dmz", "nodes": []}}],
        "pools": pools(other="not mounted"),
        "stores": [{"name": "vault", "problem": ""}],
        "leases": [{"name": "n1", "watchdog_seconds": 10, "message": ""}],
        "devices": gpus("01", "02"),
        "problems": [],
        "omitted": {},
    }
    findings = [{"check": "qemu", "level": qemu, "message": "missing", "remedy": "install"}] if qemu else []
    return describe("n1", dict(reports, **changes), findings)


def ids(before, after, scope="host", accepted=()):
    return [found["id"] for found in regressions(before, after, scope, accepted)]


@pytest.mark.parametrize(
    ("expected", "damage"),
    [
        ("network/lan", {"nodes": [dict(NODE, networks=[])]}),
        ("network/dmz", {"networks": [{"spec": {"name": "dmz", "nodes": []}, "unavailable": {"n1": "no uplink"}}]}),
        ("pool/nas", {"pools": pools("not mounted", "not mounted")}),
        ("pool-fencing/nas", {"pools": pools(fencing="unsafe")}),
        ("store/vault", {"stores": [{"name": "vault", "problem": "not mounted"}]}),
        ("kvm", {"nodes": [dict(NODE, accelerator="tcg")]}),
        ("watchdog", {"leases": [{"name": "n1", "watchdog_seconds": 0, "message": ""}]}),
        ("device/10de:2236/2", {"devices": gpus("02")}),
        ("doctor/qemu", {"qemu": "fail"}),
        ("doctor", {"qemu": None}),
        ("clock_skew/node/n1", {"problems": problems("clock_skew", "node/n1")}),
        ("link_down/node/n2", {"problems": problems("link_down", "node/n2", "n2")}),
        ("link_drops_large_packets", {"problems": problems("link_drops_large_packets", "node/n2", "n2")}),
        ("network_path_down/network/red", {"problems": problems("network_path_down", "network/red", "")}),
    ],
)
def test_damage_counts_unless_it_is_old_or_accepted(expected, damage):
    assert ids(health(), health(**damage)) == [expected]
    assert not ids(health(**damage), health(**damage))
    assert not ids(health(), health(**damage), accepted=[expected])


@pytest.mark.parametrize(
    "change",
    [
        {"pools": [], "networks": []},
        {"devices": gpus("03", "04")},
        {"problems": problems("clock_skew", "node/n2", "n2")},
        {"problems": problems("node_cordoned", "node/n1") + problems("daemon_stalled", "node/n1")},
        {"problems": problems("ha_vm_unprotected", "vm/db")},
    ],
)
def test_other_changes_do_not_count_against_the_host(change):
    assert not ids(health(), health(**change))


def test_a_host_in_service_is_not_blamed_for_the_maintenance_of_another():
    effects = problems("network_path_down", "network/red", "") + problems("node_disk_low", "node/n1")
    assert not ids(health(), health(problems=effects), "in_service")
    damaged = health(problems=problems("clock_skew", "node/n1"), pools=pools("not mounted"))
    assert ids(health(), damaged, "in_service") == ["clock_skew/node/n1", "pool/nas"]


def test_a_finding_of_doctor_counts_only_if_its_level_rises():
    assert ids(health(), health("warn")) == ["doctor-warning/qemu"]
    assert ids(health("warn"), health("fail")) == ["doctor/qemu"]
    assert not ids(health("fail"), health("warn"))


def test_protection_is_compared_by_vm_or_else_by_number():
    kind = "replication_lagging"

    def lagging(name, **omitted):
        return health(problems=problems(kind, "vm/" + name, "n2"), omitted=omitted)

    assert ids(lagging("a"), lagging("b"), "protection") == [kind + "/vm/b"]
    assert not ids(lagging("a", **{kind: 2}), lagging("b", **{kind: 1}), "protection")
    assert ids(lagging("a"), lagging("a", **{kind: 1}), "protection") == [kind]


class RebootedNode:
    """A client and a clock. The node reports its lost pool after 20 seconds."""

    def __init__(self, early_age_ms):
        self.now, self.early_age_ms = 0, early_age_ms

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    def call(self, method, request):
        has_reported = self.now >= 20
        replies = {
            "ListMembers": {"members": [NODE]},
            "ListNodes": {"nodes": [NODE]},
            "ListPools": {"pools": pools("not mounted" if has_reported else "")},
            "HealthCheck": {"report_age_ms": 1 if has_reported else self.early_age_ms},
            "ListProblems": {"problems": [], "omitted": {}},
            "ListNetworks": {"networks": []},
            "ListVmBackupStores": {"stores": []},
            "GetHaStatus": {"nodes": []},
            "ListDevices": {"devices": []},
        }
        return replies[method.partition("/")[2]]


@pytest.mark.parametrize("early_age_ms", [0, 60000])
def test_a_report_from_before_the_update_proves_nothing(monkeypatch, early_age_ms):
    node = RebootedNode(early_age_ms)
    monkeypatch.setattr(_node_health, "time", node)
    params = {"name": "n1", "baseline": None, "scope": "host", "findings": [], "accept": [], "wait_timeout": 60}
    baseline = _node_health.info(node, params)["health"]
    assert _node_health.info(node, dict(params, baseline=baseline))["msg"] == "pool/nas: not mounted"
