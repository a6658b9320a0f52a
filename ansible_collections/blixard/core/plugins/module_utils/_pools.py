# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages and lists storage pools."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._deletion import delete
from ansible_collections.blixard.core.plugins.module_utils._tenants import ALL_TENANTS, transfer_warnings
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mib
from ansible_collections.blixard.core.plugins.module_utils._unused_data import existing_disk_warnings

CEPH_FIELDS = ("ceph_monitors", "ceph_pool", "ceph_user", "ceph_data_pool", "ceph_namespace", "ceph_secure")
FIELDS = ("path", "shared", "nodes", "tenant", "plain_directory", "driver", *CEPH_FIELDS)


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Create, change or remove a pool, and return the task result.

    :raises ApiError: if an API call fails.
    """
    subject = f"pool {params['name']}"
    if params["state"] == "absent":
        result = delete(client, "pool", "PoolService/DeletePool", params, check_mode)
        return dict(result, pool=None)
    spec = {field: params[field] for field in FIELDS if params[field] is not None}
    if spec.get("tenant") == ALL_TENANTS:
        spec["tenant"] = ""
    if params["quotas"] is not None:
        spec["quotas_mib"] = {
            tenant: 0 if str(size) == "0" else mib("quotas", str(size)) for tenant, size in params["quotas"].items()
        }
    request = {"spec": dict(spec, name=params["name"]), "update_mask": ["name", *spec], "dry_run": check_mode}
    if params["ceph_key"]:
        request["ceph_key"] = params["ceph_key"]
    warnings = transfer_warnings(client, "pool", {"name": params["name"]}, params["tenant"])
    reply = client.call("PoolService/SetPool", request)
    result = change_result(subject, reply["before"] or None, reply["after"] or None, check_mode)
    nodes = [] if check_mode or reply["pool"] is None else reply["pool"]["nodes"]
    warnings += [f"{subject} is not available on {node['node']}: {node['problem']}" for node in nodes if node["problem"]]
    if nodes and not reply["before"]:
        warnings += existing_disk_warnings(client, reply["pool"])
    for node in nodes:
        if node["fencing"] == "unsafe":
            warnings.append(f"{subject} is unsafe for failover on {node['node']}: {node['fencing_reason']}")
        warnings += [f"{subject} on {node['node']}: {node[key]}" for key in ("advice", "warning") if node[key]]
    return dict(result, pool=reply["pool"], **({"warnings": warnings} if warnings else {}))


def info(client: Client, params: dict) -> dict:
    """Return the pools, sorted by name."""
    pools = client.call("PoolService/ListPools", {})["pools"]
    pools = [pool for pool in pools if params["name"] in (None, pool["spec"]["name"])]
    return {"changed": False, "pools": pools, "msg": format_count(len(pools), "pool")}
