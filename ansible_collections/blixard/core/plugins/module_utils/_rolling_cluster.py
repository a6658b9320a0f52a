# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""The API calls of the role rolling_migration. Each raises ApiError if it fails."""

from __future__ import annotations

import json
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _maintenance_lock, _node, _node_health, _nodes, _operation
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Json, Node, Options


def list_nodes(client: Client) -> tuple[list[Node], int]:
    """Return the nodes, including a witness, and the number of voters that the cluster can lose."""
    listed = _nodes.info(client, {"name": None, "include_witness": True, "wait": False, "wait_timeout": 0})
    return [_to_node(node, node["member"] or {}) for node in listed["nodes"]], listed["can_miss"]


def _to_node(node: Json, member: Json) -> Node:
    return Node(
        name=node["name"],
        state=node["state"],
        reason=node["reason"],
        is_witness=bool(member.get("witness")),
        votes=bool(member.get("votes")),
        leads=bool(member.get("leads")),
        is_unreachable=member.get("state") == "unreachable",
    )


def find_node(client: Client, name: str) -> Node:
    for node in list_nodes(client)[0]:
        if node.name == name:
            return node
    raise ApiError("not_found", f"the cluster has no node {name}: set blixard_settings.node.name to its node name")


def wait_for_node(client: Client, name: str, seconds: int) -> None:
    _nodes.info(client, {"name": name, "include_witness": True, "wait": True, "wait_timeout": seconds, "can_miss": 0})


def list_vms(client: Client, node: str = "") -> list[Json]:
    vms: list[Json] = client.call("VmService/ListVms", {"node": node})["vms"]
    return vms


def list_operations(client: Client, node: str) -> list[Json]:
    operations: list[Json] = client.call(_operation.LIST, {"node": node})["operations"]
    return operations


def plan_drain(client: Client, node: str, options: Options) -> Json:
    request = {"name": node, "state": "drained", "reason": None, "unmovable": options.unmovable, "at_once": options.moves_at_once}
    planned: Json = _node.ensure(client, dict(request, all_vms=False, force=False, deadline=0, wait=False, wait_timeout=0), True)
    return planned


def change_lock(client: Client, owner: str, **changes: object) -> Json | None:
    """Renew the maintenance lock with these options of blixard_maintenance_lock, and return it."""
    unchanged: Json = {"nodes": None, "reason": None, "ttl": None, "keep_nodes": [], "skip_if": [], "lock_timeout": 0, "wait_timeout": 0}
    params = {**unchanged, "state": "renewed", "owner": owner, "quorum": "keep", **changes}
    lock: Json | None = _maintenance_lock.ensure(client, params, False)["lock"]
    return lock


def health(client: Any, node: str, seconds: int, **changes: object) -> Json:
    """Return the result of blixard_node_health_info with these options."""
    defaults: Json = {"baseline": None, "findings": [], "scope": "host", "inspect_host": False, "accept": []}
    result: Json = _node_health.info(client, {**defaults, "name": node, "wait_timeout": seconds, **changes})
    return result


def compare_nodes(client: Client, hosts: list[Json], seconds: int) -> list[Json]:
    """Compare nodes that are in service with their baselines. The nodes share the first reading of the cluster."""
    shared, results = _SharedReplies(client), []
    for host in hosts:
        request = {"baseline": host["baseline"], "findings": host["findings"], "accept": host["accept"], "scope": "in_service"}
        result = _try_health(shared, host["node"], 0, request)
        if result.get("regressions") != []:
            result = _try_health(client, host["node"], seconds, request)
        results.append(dict(result, blixard_earlier_host=host))
    return results


def _try_health(client: Any, node: str, seconds: int, changes: Json) -> Json:
    try:
        return health(client, node, seconds, **changes)
    except ApiError as error:
        return dict(error.result())


class _SharedReplies:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._replies: dict[str, Json] = {}

    def call(self, method: str, request: Json) -> Json:
        key = json.dumps([method, request])
        if key not in self._replies:
            self._replies[key] = self._client.call(method, request)
        return self._replies[key]
