# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Describes the health of a node, and compares two such descriptions. Pure.

The list of problems joins all nodes that lack a network, a pool or a store into one entry. An old fault of another
node would hide a new fault there, so a description has the state of each of the node's own components.
"""

from __future__ import annotations

from collections import Counter

DOCTOR_CHECKS = frozenset(
    "autostart guard hook iommu kvm-device libvirt libvirt-guests migration qemu qemu-img socket sr-iov tpm uefi watchdog".split()
)
"""The checks of the installed software and drivers. The other checks vary with the load, or are components."""
NODE_KINDS = frozenset(
    "state_diverged node_unreachable node_unhealthy node_not_ready clock_skew node_disk_low node_below_baseline "
    "vm_nic_disconnected vm_device_unavailable vm_disk_lost vm_rolled_back volume_lost".split()
)
"""The kinds of problems that count if they are on the node."""
PATH_KINDS = frozenset(["link_down", "link_loses_packets", "link_drops_large_packets", "network_path_down", "relay_unreachable"])
PROTECTION_KINDS = frozenset(["replication_lagging", "replica_damaged", "ha_vm_unprotected", "ha_vm_down", "pool_degraded"])
"""These problems can last for as long as the node is cordoned."""
SIDE_EFFECT_KINDS = PATH_KINDS | {"node_disk_low"}
"""The maintenance of another host can cause these problems, because that host is down or its VMs have arrived."""


def describe(name, reports, findings):
    """Return the health of a node. A component's value is its fault, or '' if it works.

    :param reports: the lists of the API by name. A list is empty if the daemon is too old to have it.
    :param findings: the output of `blixard doctor` on the node's host.
    """
    node = next((node for node in reports["nodes"] if node["name"] == name), {})
    of_cluster = dict(_cluster_components(name, reports))
    components = {**dict(_host_components(node, reports)), **of_cluster, **_doctor_components(findings)}
    return {
        "node": name,
        "components": components,
        "deletable": sorted(of_cluster),
        "problems": [problem for problem in reports["problems"] if _scope_of(problem, name)],
        "omitted": reports["omitted"],
    }


def regressions(before, after, scope, accepted=()):
    """Return what is worse in `after`, each with an `id` and a `message`."""
    found = {}
    if scope != "protection":
        found.update(_lost_components(before, after))
        if "host" in before and "host" in after:
            found.update(_host_regressions(before["host"], after["host"]))
    found.update(_new_problems(before, after, scope))
    return [{"id": key, "message": message} for key, message in sorted(found.items()) if key not in accepted]


def _cluster_components(name, reports):
    """Yield the components that an operator can delete from the cluster during a run."""
    for network in reports["networks"]:
        if name in (network["spec"]["nodes"] or [name]):
            yield "network/" + network["spec"]["name"], network.get("unavailable", {}).get(name, "")
    for pool in reports["pools"]:
        for mount in (mount for mount in pool["nodes"] if mount["node"] == name):
            yield "pool/" + pool["spec"]["name"], mount["problem"]
            yield "pool-fencing/" + pool["spec"]["name"], mount["fencing_reason"] if mount.get("fencing") == "unsafe" else ""


def _host_components(node, reports):
    name = node.get("name")
    for problem in reports["problems"]:
        if problem["kind"] == "network_unavailable" and problem["node"] == name:
            yield problem["subject"], "{detail}: {remedy}".format(**problem)
    for network in node.get("networks", ()):
        yield "network/" + network, ""
    for store in reports["stores"]:
        yield "store/" + store["name"], store["problem"]
    if node.get("accelerator"):
        yield "kvm", "" if node["accelerator"] == "kvm" else "guests are emulated: see 'blixard doctor' on the host"
    for lease in (lease for lease in reports["leases"] if lease["name"] == name):
        has_watchdog = lease["watchdog_seconds"] and not lease["message"]
        yield "watchdog", "" if has_watchdog else lease["message"] or "the host has no watchdog: load its driver"
    # A boot can change the addresses of devices, so they are counted by model.
    usable = Counter(entry["device"]["id"] for entry in reports["devices"] if entry["classes"] and not entry["device"]["blocker"])
    for model, count in usable.items():
        for number in range(1, count + 1):
            yield "device/{0}/{1}".format(model, number), ""


def _doctor_components(findings):
    if not findings:
        return {}
    # Some checks print nothing when they pass. A warning has its own component, so that it cannot hide a failure.
    prefixes = {"fail": "doctor/", "warn": "doctor-warning/"}
    components = {prefix + check: "" for prefix in prefixes.values() for check in DOCTOR_CHECKS}
    for finding in findings:
        if finding["check"] in DOCTOR_CHECKS and finding["level"] in prefixes:
            components[prefixes[finding["level"]] + finding["check"]] = "{message}: {remedy}".format(**finding)
    for check in (check for check in DOCTOR_CHECKS if components["doctor/" + check]):
        del components["doctor-warning/" + check]  # a later warning would be an improvement
    return dict(components, doctor="")


def _lost_components(before, after):
    for key in (key for key, fault in before["components"].items() if not fault):
        if after["components"].get(key):
            yield key, after["components"][key]
        elif not (key in after["components"] or key in before["deletable"] or key.startswith(("doctor/", "doctor-"))):
            yield key, "missing or unusable on the host"


def _host_regressions(before, after):
    for key, old in before["quantities"].items():
        # A lost link has no MTU and no speed, and is reported once.
        new = after["quantities"].get(key, dict(old, value=0) if key.startswith(("link/", "raid/")) else old)
        if new["value"] < old["value"]:
            yield key, new["text"].replace("{before}", str(old["value"])).replace("{after}", str(new["value"]))
    for unit in set(after["failed_units"]) - set(before["failed_units"]):
        yield "unit/" + unit, "the unit has failed: see 'journalctl -u {0}' on the host".format(unit)


def _is_in_scope(problem, node, scope):
    if scope == "in_service":
        return _scope_of(problem, node) == "host" and problem["kind"] not in SIDE_EFFECT_KINDS
    return _scope_of(problem, node) == scope


def _scope_of(problem, node):
    kind, is_on_node = problem["kind"], problem["node"] == node
    if kind in PROTECTION_KINDS or (kind == "vm_down" and is_on_node):
        return "protection"
    return "host" if kind in PATH_KINDS or (kind in NODE_KINDS and is_on_node) else ""


def _new_problems(before, after, scope):
    def count(health, kind):
        return health["omitted"].get(kind, 0) + sum(problem["kind"] == kind for problem in health["problems"])

    known = {(problem["kind"], problem["subject"]) for problem in before["problems"]}
    for problem in (problem for problem in after["problems"] if _is_in_scope(problem, after["node"], scope)):
        kind = problem["kind"]
        if kind in before["omitted"] or kind in after["omitted"]:  # the API has truncated a list
            if count(after, kind) > count(before, kind):
                yield kind, "{0} such problems instead of {1}: see 'blixard status'".format(count(after, kind), count(before, kind))
        elif (kind, problem["subject"]) not in known:
            parts = (problem["summary"], problem["detail"], problem["remedy"])
            # An intended change of the MTU gives this problem another subject after each host.
            key = kind if kind == "link_drops_large_packets" else "{kind}/{subject}".format(**problem)
            yield key, ": ".join(filter(None, parts))
