# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Plans and judges a canary: the checks of the role verify that prove one host after its update.

That host runs all steps. A step with `guest_host` acts on a guest of another node, through the API.
"""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.plugin_utils._verify_checks import Context, Limits, judge
from ansible_collections.blixard.core.plugins.plugin_utils._verify_plan import (
    GUEST_ADDRESSES,
    RUN_NAME,
    _guest_step,
    _hosts,
    _network_step,
    _step,
)

_NO_LIMITS = Limits(allow_emulation=True, min_mtu=0, min_mbit=0, max_flush_ms=0)


def plan(description, host, nodes, networks, accepted=(), avoided=()):
    """Return the hosts, the steps, and the ends of the names of the guests that the host's cordon must admit.

    :param avoided: the nodes that are peers only where no other node can be.
    """
    own = next(node for node in nodes if node["name"] == description["node"])
    others = [node for node in nodes if node is not own and _accepts_vms(node)]
    others.sort(key=lambda node: (node["name"] in avoided, -len(set(node["networks"]).intersection(own["networks"]))))
    peers = {f"node {node['name']}": {"node": node["name"]} for node in others}
    hosts, main_peer = _hosts({host: description, **peers}, nodes), next(iter(peers), "")
    tests = list(_network_tests(networks, hosts, host, accepted))

    def carries_connection(test):
        return test["hosts"][1] == main_peer and not test["tenant"]

    # The main guests stay on the last network, which then carries the connection during the migrations.
    tests.sort(key=carries_connection)
    steps = [_step("setup", [host]), _step("image", [host], needs=["setup"]), _step("guest", [host], needs=["image"])]
    for peer in sorted({test["hosts"][1] for test in tests if not test["tenant"]}):
        steps.append(_on_peer(_guest_step("guest", [host]), peer))
    for test in tests:
        counterpart = dict(_on_peer(test, test["hosts"][1]), keeps_guest=True)
        steps += [counterpart, dict(test, needs=[counterpart["id"]])]
        if test["tenant"]:
            steps.append(dict(counterpart, id=f"end of {test['id']}", check="release", keeps_guest=False))
    admitted = [f"-{hosts[host]['number']}{suffix}" for suffix in ("", "-tenant")]
    if main_peer:
        # Like a real guest, this guest has started in the QEMU of another host.
        details = {
            "guest_host": main_peer,
            "route": [own["name"], hosts[main_peer]["node"]],
            "network": tests[-1] if tests and carries_connection(tests[-1]) else {"id": "", "subject": ""},
            "guest_address": str(GUEST_ADDRESSES),
        }
        steps.append(_guest_step("migration", [host], suffix="-migrating", **details))
        admitted.append(f"-{hosts[main_peer]['number']}-migrating")
    return {"hosts": hosts, "steps": [*steps, _step("cleanup", [host])], "admitted": admitted if own["state"] != "active" else []}


def verdict(observations, plan):
    """Return a line for each result, a line with a remedy for each failure, and the other nodes that may be the cause."""
    rows = [row for step in plan["steps"] if step["id"] in observations for row in _rows(step, plan["hosts"], observations[step["id"]])]

    def line(row):
        return " ".join(filter(None, (row["check"], row["subject"], f"({row['node']}):", row["detail"])))

    return {
        "results": [f"{row['status']}: {line(row)}" for row in rows],
        "failures": [f"{line(row)}. {row['remedy']}" for row in rows if row["status"] == "fail"],
        "suspects": _suspects(observations, plan),
    }


def _suspects(observations, plan):
    """Return the peers of the failed steps, if each such step has a peer, and another node could replace them."""
    hosts, peers = plan["hosts"], set()
    for step in (step for step in plan["steps"] if step["id"] in observations):
        if any(row["status"] == "fail" for row in _rows(step, hosts, observations[step["id"]])):
            peer = step.get("guest_host") or next(iter(step["hosts"][1:]), None)
            if peer is None:
                return []
            peers.add(peer)
    return sorted(hosts[peer]["node"] for peer in peers) if len(peers) < len(hosts) - 1 else []


def _accepts_vms(node):
    return node["state"] == "active" and not (node["silent_since_ms"] or node["faults"])


def _network_tests(networks, hosts, host, accepted):
    """Yield a step for each network on which the host and another host exchange untagged frames."""
    for network in networks:
        step = _network_step(network, hosts)
        is_omitted = step["host_only"] or step["tagged_only"] or RUN_NAME.fullmatch(network["name"])
        if host in step["hosts"] and len(step["hosts"]) > 1 and not is_omitted and f"canary/{network['name']}" not in accepted:
            yield dict(step, hosts=step["hosts"][:2])


def _on_peer(step, peer):
    return dict(step, id=f"{step['id']} on {peer}", hosts=step["hosts"][:1], guest_host=peer, is_preparation=True)


def _rows(step, hosts, seen):
    if step.get("is_preparation") and "error" not in seen:
        return
    host, *peers = step["hosts"]
    context = Context(step, hosts[step.get("guest_host", host)], [(hosts[peer], {}) for peer in peers], _NO_LIMITS)
    for row in judge(context, seen):
        if row["check"] == "network":
            yield dict(row, remedy=f"{row['remedy']} To omit this network, add canary/{step['subject']} to blixard_accept.")
        elif row["check"] != "kvm":  # the comparison with the baseline judges KVM
            yield row
