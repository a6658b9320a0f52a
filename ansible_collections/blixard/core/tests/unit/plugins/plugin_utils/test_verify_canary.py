# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.plugin_utils._verify_canary import plan, verdict

NETWORKS = [
    {"name": "lan", "kind": "bridge", "nodes": ["n1", "n2", "n3"], "spec": None},
    {"name": "nat", "kind": "nat", "nodes": ["n1", "n2", "n3"], "spec": None},
    {"name": "red", "kind": "vxlan", "nodes": ["n1", "n3"], "spec": {"tenant": "red"}},
    {"name": "far", "kind": "bridge", "nodes": ["n2", "n3"], "spec": None},
]


def planned(*states, accepted=(), avoided=()):
    common = {"member": None, "silent_since_ms": 0, "faults": [], "networks": []}
    nodes = [dict(common, name=f"n{number}", state=state) for number, state in enumerate(states, 1)]
    return plan({"node": "n1"}, "host1", nodes, NETWORKS, accepted, avoided)


def checks(canary):
    return [step["id"] for step in canary["steps"][2:-1]]


def test_each_network_is_tested_against_a_node_that_has_it():
    canary = planned("drained", "active", "active")
    assert checks(canary) == [
        *("guest", "guest on node n2"),
        *("network red on node n3", "network red", "end of network red"),
        *("network lan on node n2", "network lan", "migration"),
    ]
    assert canary["steps"][-2]["route"] == ["n1", "n2"]
    assert canary["admitted"] == ["-1", "-1-tenant", "-2-migrating"]


def test_cordoned_peers_and_accepted_networks_are_omitted():
    assert checks(planned("drained", "drained")) == ["guest"]
    canary = planned("active", "active", accepted=["canary/lan"])
    assert (checks(canary), canary["admitted"]) == (["guest", "migration"], [])


def test_a_network_without_replies_fails_the_canary():
    canary = planned("drained", "active")

    def failures(reply):
        replies = {canary["hosts"]["node n2"]["guest_address"]: reply}
        return verdict({"guest": {"seconds": 1}, "network lan": {"replies": replies}}, canary)["failures"]

    assert not failures("full")
    assert failures("none")[0].startswith("network lan (n1): no reply from the guests on n2")


def test_a_peer_is_suspected_only_if_another_node_can_replace_it():
    lost = {"guest": {"seconds": 1}, "network lan": {"replies": {}}}
    three = planned("drained", "active", "active")
    assert verdict(lost, three)["suspects"] == ["n2"]
    assert verdict(lost, planned("drained", "active"))["suspects"] == []
    assert verdict({"guest": {"error": "QEMU has exited", "task": "Start"}}, three)["suspects"] == []
    repeated = planned("drained", "active", "active", avoided=["n2"])
    assert "network lan on node n3" in checks(repeated) and repeated["steps"][-2]["route"] == ["n1", "n3"]
