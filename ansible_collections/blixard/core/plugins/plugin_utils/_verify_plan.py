# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Decides which checks the role verify runs on which hosts."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

GUEST_ADDRESSES = IPv4Address("169.254.177.1")
"""Link-local addresses need no DHCP server, and take no address from the network's subnet."""
TEMPORARY_NETWORK = "(temporary VXLAN)"
RUN_NAME = re.compile(r"blixard-verify-[0-9a-f]{8}")
HOST_ONLY = ("user", "nat")


def plan(descriptions, nodes, networks, pools, skip=(), fence_host="", own_image=""):
    """Return the hosts, the steps in order, and the results that are known without a step.

    :raises ValueError: if a host is not a node, or if `fence_host` is unsuitable.
    """
    hosts = _hosts(descriptions, nodes)
    hypervisors = {name: host for name, host in hosts.items() if not host["witness"]}
    names = list(hypervisors)
    if not names:
        raise ValueError("the play has no host that runs VMs")
    if fence_host and (fence_host not in names or len(names) < 2):
        raise ValueError(f"blixard_verify_fence_host must be one of at least two hosts that run VMs: {', '.join(names)}")

    steps = [_step("doctor", hosts), _step("disk", hosts), _step("setup", names)]
    if len(names) > 1:
        steps.append(_step("link", names))
    steps += [_step("image", names[:1], needs=["setup"]), _step("guest", names, needs=["setup"])]
    if own_image:
        steps.append(_step("boot", names, own_image, needs=["setup"], suffix="-own"))
    stores = sorted({store for host in hypervisors.values() for store in host["stores"]})
    for store in stores:
        with_store = [name for name in names if store in hosts[name]["stores"]]
        steps.append(_guest_step("backup", with_store, store, suffix="-restored"))
    if len(names) > 1:
        steps.append(_guest_step("replication", names))
    steps += [_pool_step(pool, hypervisors) for pool in pools]
    steps += _network_steps(networks, hypervisors)
    if len(names) > 1:
        route = [hosts[name]["node"] for name in names[1:] + names[:1]]
        details = {"route": route, "network": steps[-1], "guest_address": str(GUEST_ADDRESSES)}
        steps.append(_guest_step("migration", names[:1], suffix="-migrating", **details))
    if fence_host:
        observer = next(name for name in names if name != fence_host)
        steps.append(_guest_step("fencing", [fence_host], suffix="-ha", observer=observer))
    steps.append(_step("cleanup", names))

    skip = skip.split(",") if isinstance(skip, str) else skip
    known = [*_node_results(nodes, hosts), *_resource_results(hypervisors, networks, pools, stores)]
    return {
        "hosts": hosts,
        "steps": [step for step in steps if step["hosts"] and step["check"] not in skip],
        "results": [row for row in known if row["check"] not in skip]
        + [result("skip", check, "", "", "omitted by blixard_verify_skip") for check in skip],
    }


def fencing_obstacles(host, run, vms, domains, ha, controller_boot_id):
    """Return the reasons against resetting a host."""
    others = [vm["spec"]["name"] for vm in vms if not vm["spec"]["name"].startswith(f"{run}-")]
    others += sorted(set(domains) - {vm["uuid"] for vm in vms})
    has_watchdog = any(node["name"] == host["node"] and node["watchdog_seconds"] for node in ha["status"]["nodes"])
    obstacles = [
        others and f"the host has other guests: {', '.join(others)}",
        host["boot_id"] == controller_boot_id and "Ansible runs on this host",
        not any(loss["keeps_quorum"] for loss in ha["losses"]) and "the cluster would lose its quorum",
        not has_watchdog and "the host's guard has no watchdog",
        ha["status"]["message"],
    ]
    return [obstacle for obstacle in obstacles if obstacle]


def result(status, check, node, subject, detail, remedy="", **figures):
    """Return one row of the report."""
    return {
        "status": status,
        "check": check,
        "node": node,
        "subject": subject,
        "detail": " ".join(detail.split()),
        "remedy": remedy if status in ("warn", "fail") else "",
        "figures": figures,
    }


def _hosts(descriptions, nodes):
    by_name, hosts = {node["name"]: node for node in nodes}, {}
    for number, (name, description) in enumerate(descriptions.items(), 1):
        node = by_name.get(description["node"])
        if node is None:
            raise ValueError(f"the cluster has no node {description['node']}: run blixard.core.bootstrap to join {name}")
        member = node["member"] or {}
        hosts[name] = dict(
            description,
            number=number,
            witness=member.get("witness", False),
            accelerator=node.get("accelerator", ""),
            address=member.get("address", "").rpartition(":")[0].strip("[]"),
            guest_address=str(GUEST_ADDRESSES + number),
        )
    return hosts


def _step(check, hosts, subject="", needs=(), tenant="", suffix="", **details):
    """`needs` lists the steps that must have succeeded on a host. With a `suffix`, the step has its own guest."""
    return dict(
        details,
        id=f"{check} {subject}".strip(),
        check=check,
        subject=subject,
        hosts=list(hosts),
        needs=list(needs),
        tenant=tenant,
        suffix="-tenant" if tenant else suffix,
    )


def _guest_step(*arguments, **details):
    return _step(*arguments, needs=["guest"], **details)


def _hosts_of(nodes, hosts):
    return [name for name, host in hosts.items() if host["node"] in nodes]


def _pool_step(pool, hosts):
    spec, usable = pool["spec"], [mount["node"] for mount in pool["nodes"] if not mount["problem"]]
    return _guest_step("pool", _hosts_of(usable, hosts), spec["name"], tenant=spec["tenant"], path=spec["path"])


def _network_steps(networks, hosts):
    """Return the steps, ending with the network that carries the connection during the migration."""
    steps = [_network_step(network, hosts) for network in networks if not RUN_NAME.fullmatch(network["name"])]

    def spans_all_hosts(step):
        return not (step["host_only"] or step["tenant"] or step.get("tagged_only")) and step["hosts"] == list(hosts)

    if len(hosts) > 1 and not any(map(spans_all_hosts, steps)):
        details = {"kind": "vxlan", "host_only": False, "temporary": True, "mtu": 1280}
        steps.append(_guest_step("network", hosts, TEMPORARY_NETWORK, **details))
    return sorted(steps, key=lambda step: (spans_all_hosts(step), step["subject"] != "user"))


def _network_step(network, hosts):
    spec = network["spec"] or {}
    vxlan_mtu = 1430 if any(":" in host["address"] for host in hosts.values()) else 1450
    return _guest_step(
        "network",
        _hosts_of(network["nodes"], hosts),
        network["name"],
        tenant=spec.get("tenant", ""),
        # A trunk without a VLAN drops the guest's untagged frames.
        tagged_only=bool(spec.get("trunk") and not spec.get("vlan")),
        kind=network["kind"],
        host_only=network["kind"] in HOST_ONLY,
        temporary=False,
        mtu=spec.get("mtu") or (vxlan_mtu if network["kind"] == "vxlan" else 1500),
    )


def _node_results(nodes, hosts):
    for node in nodes:
        if not _hosts_of([node["name"]], hosts):
            yield result("warn", "host", node["name"], "", "the node was not checked", "Include its host in the play.")


def _resource_results(hosts, networks, pools, stores):
    nodes = [host["node"] for host in hosts.values()]
    if len(nodes) == 1:
        for check in ("link", "replication", "migration"):
            yield result("skip", check, "", "", "needs a second host")
    if not stores:
        yield result("warn", "backup", "", "", "no node has a backup store", "Define a store in backup.stores.")
    for host in hosts.values():
        for store in sorted(set(stores) - set(host["stores"])):
            yield result("warn", "backup", host["node"], store, "the node lacks this store", "Add it to backup.stores.")
    for network in networks:
        expected = (network["spec"] or {}).get("nodes") or nodes
        for node in sorted(set(network["missing_on"]).intersection(expected, nodes)):
            # Only a cluster network states which nodes should have it.
            status, remedy = "fail" if network["spec"] else "warn", "Create the bridge, and check the node's settings."
            reason = network["unavailable"].get(node, "the node lacks this network")
            yield result(status, "network", node, network["name"], reason, remedy)
    for pool in pools:
        name, path = pool["spec"]["name"], pool["spec"]["path"]
        remedy = f"Mount {path} read-write." if path else "Check that the host has ceph-common, and reaches Ceph."
        for mount in (mount for mount in pool["nodes"] if mount["node"] in nodes):
            if mount["problem"]:
                yield result("fail", "pool", mount["node"], name, mount["problem"], remedy)
            elif mount.get("warning"):
                yield result("warn", "pool", mount["node"], name, mount["warning"], "See ceph health detail.")
            elif mount["fencing"] in ("unsafe", "unverified"):
                detail = f"the {'mount' if path else 'pool'} is {mount['fencing']} for failover"
                yield result("warn", "pool", mount["node"], name, detail, mount["fencing_reason"])
