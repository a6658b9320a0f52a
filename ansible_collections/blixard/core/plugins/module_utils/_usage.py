# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Adds the CPU, memory, disk and network usage, and the disk space, to the results of the info modules."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._client import Client

GET, LIST = "UsageService/GetUsage", "UsageService/ListUsage"
LIST_SPACE = "UsageService/ListDiskSpace"
NAMES_MAX = 1000
"""The largest number of VM names that the API accepts in one request."""


def with_vm_usage(client: Client, result: dict, usage: str | None) -> dict:
    """Return a task result whose `vms` have the usage that the option `usage` asks for."""
    if not usage:
        return result
    names = [vm["spec"]["name"] for vm in result["vms"]]
    replies = [
        client.call(LIST, {"vm_names": names[start : start + NAMES_MAX]}) for start in range(0, len(names), NAMES_MAX)
    ]
    newest = {vm["name"]: vm["usage"] for reply in replies for vm in reply["vms"]}
    vms = [
        dict(vm, **_usage_keys(client, newest.get(name), usage, {"vm_name": name}))
        for name, vm in zip(names, result["vms"])
    ]
    return dict(result, vms=vms)


def with_node_usage(client: Client, result: dict, usage: str | None) -> dict:
    """Return a task result whose `nodes` have the usage that the option `usage` asks for."""
    if not usage:
        return result
    newest = {host["node"]: host for host in client.call(LIST, {"hosts_only": True})["hosts"]}
    nodes = [
        dict(node, **_usage_keys(client, newest.get(node["name"]), usage, {"node": node["name"]}))
        for node in result["nodes"]
    ]
    return dict(result, nodes=nodes)


def with_space(client: Client, result: dict, key: str, params: dict) -> dict:
    """Return a task result whose `vms`, `volumes` or `nodes` have their disk space, if the option `space` is set."""
    if not params.get("space") or not result[key]:
        return result
    names = [item["spec"]["name"] if key == "vms" else item["name"] for item in result[key]]
    if key == "vms":
        requests = [{"vm_names": names[start : start + NAMES_MAX]} for start in range(0, len(names), NAMES_MAX)]
    elif key == "volumes":
        requests = [{"kinds": ["volume"], "volume": names[0] if len(names) == 1 else ""}]
    else:
        requests = [{}]
    owner = {"vms": "vm", "volumes": "name", "nodes": "node"}[key]
    entries: dict[str, list[dict]] = {}
    for request in requests:
        for entry in client.call(LIST_SPACE, request)["entries"]:
            entries.setdefault(entry[owner], []).append(entry)
    return {**result, key: [dict(item, space=entries.get(name, [])) for name, item in zip(names, result[key])]}


def _usage_keys(client: Client, newest: dict | None, usage: str, subject: dict) -> dict:
    if usage == "now":
        return {"usage": newest}
    return {"usage": newest, "usage_history": client.call(GET, dict(subject, range=usage))}
