# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages cluster networks, and lists all networks that the nodes offer."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._deletion import delete
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST
from ansible_collections.blixard.core.plugins.module_utils._tenants import ALL_TENANTS, transfer_warnings
from ansible_collections.blixard.core.plugins.module_utils._text import format_count

BUILT_IN = ("user", "nat")
FIELDS = ("name", "tenant", "nodes", "subnet", "mtu", "bridge", "vlan", "trunk", "gateway", "gateway_allow", "gateway_deny")


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Create, change or remove a cluster network, and return the task result.

    :raises ApiError: if an API call fails.
    """
    subject = f"network {params['name']}"
    if params["state"] == "absent":
        result = delete(client, "network", "NetworkService/DeleteNetwork", params, check_mode)
        return dict(result, network=None)
    spec = {field: params[field] for field in FIELDS if params[field] is not None}
    if spec.get("tenant") == ALL_TENANTS:
        spec["tenant"] = ""
    request = {"spec": spec, "update_mask": list(spec), "dry_run": check_mode}
    warnings = transfer_warnings(client, "network", {"name": params["name"]}, params["tenant"])
    reply = client.call("NetworkService/SetNetwork", request)
    result = change_result(subject, reply["before"] or None, reply["after"] or None, check_mode)
    return dict(result, network=reply["network"], **({"warnings": warnings} if warnings else {}))


def info(client: Client, params: dict) -> dict:
    """Return the networks that match all given filters, sorted by name."""
    nodes = client.call(LIST, {})["nodes"]
    cluster = _cluster_networks(client)
    networks = [
        {
            "name": name,
            "kind": cluster[name]["kind"] if name in cluster else name if name in BUILT_IN else "bridge",
            "spec": cluster[name]["spec"] if name in cluster else None,
            "nodes": [node["name"] for node in nodes if name in node["networks"]],
            "missing_on": [node["name"] for node in nodes if name not in node["networks"]],
            "unavailable": cluster.get(name, {}).get("unavailable", {}),
            "degraded": cluster.get(name, {}).get("degraded", {}),
        }
        for name in sorted({name for node in nodes for name in node["networks"]}.union(cluster))
        if not params["name"] or name == params["name"]
    ]
    networks = [network for network in networks if not params["node"] or params["node"] in network["nodes"]]
    return {"changed": False, "networks": networks, "msg": format_count(len(networks), "network")}


def _cluster_networks(client: Client) -> dict:
    networks = client.call("NetworkService/ListNetworks", {})["networks"]
    return {network["spec"]["name"]: network for network in networks}
