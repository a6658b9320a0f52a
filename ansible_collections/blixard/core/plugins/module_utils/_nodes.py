# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists nodes together with their Raft membership status."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._usage import with_node_usage, with_space

LIST, MEMBERS = "NodeService/ListNodes", "MemberService/ListMembers"
HEALTH = "ClusterService/HealthCheck"
POLL_SECONDS = 1.0
"""Polling interval. A member's replication progress produces no event."""


def info(client, params):
    """Return the nodes, after waiting for them to be ready if `wait` is set.

    :raises ApiError: deadline_exceeded, naming the unmet condition.
    """
    end = time.monotonic() + params["wait_timeout"]
    while True:
        try:
            result = _list_nodes(client, params["name"], params["include_witness"])
            missing = _unmet_condition(client, result, params["can_miss"]) if params["wait"] else ""
        except ApiError as error:
            if not params["wait"] or error.code not in ("unavailable", "deadline_exceeded"):
                raise
            missing = str(error)
        if not missing:
            return with_node_usage(client, with_space(client, result, "nodes", params), params.get("usage"))
        if time.monotonic() + POLL_SECONDS > end:
            message = "timed out after {0:g} s: {1}".format(params["wait_timeout"], missing)
            raise ApiError("deadline_exceeded", message)
        time.sleep(POLL_SECONDS)


def _list_nodes(client, name, include_witness):
    """Return all nodes or the named node, and the number of voters that may fail."""
    members = client.call(MEMBERS, {})["members"]
    by_name = {member["name"]: member for member in members}
    nodes = client.call(LIST, {})["nodes"]
    if include_witness:
        witnesses = [_witness_node(member) for member in members if member.get("witness")]
        nodes = sorted(nodes + witnesses, key=lambda node: node["name"])
    nodes = [dict(node, member=by_name.get(node["name"])) for node in nodes if name in (None, node["name"])]
    return {
        "changed": False,
        "nodes": nodes,
        "can_miss": spare_voters(members),
        "msg": "1 node" if len(nodes) == 1 else "{0} nodes".format(len(nodes)),
    }


def _witness_node(member):
    """Describe a witness in the form of a node. The API lists a witness only as a member."""
    return {"name": member["name"], "version": member["version"], "state": "active", "reason": "", "vms": 0, "labels": {}}


def spare_voters(members):
    """Return how many more voters can fail without the cluster losing quorum."""
    voters = [member for member in members if member["votes"]]
    away = sum(voter["state"] != "ready" for voter in voters)
    return max(0, (len(voters) - 1) // 2 - away)


def _unmet_condition(client, result, can_miss):
    """Describe the first unmet wait condition, or return an empty string."""
    health = client.call(HEALTH, {})
    if not health["healthy"]:
        return "the daemon is not ready: " + health["message"]
    if not result["nodes"]:
        return "the cluster has no node with that name"
    for node in result["nodes"]:
        why = _readiness_problem(node["member"])
        if why:
            return "{0} {1}".format(node["name"], why)
    if result["can_miss"] < can_miss:
        text = "the cluster can lose {0} more voters without losing quorum, but {1} would be down"
        return text.format(result["can_miss"], can_miss)
    return ""


def _readiness_problem(member):
    if member is None:
        return "is not a member of the cluster"
    # Only the member that an agent follows knows the agent's log position.
    if member["state"] == "ready" or (member["state"] == "unknown" and member["role"] == "agent"):
        return ""
    words = {
        "joining": "is joining",
        "catching_up": "is {0} log entries behind".format(member["missing_entries"]),
        "unreachable": "is unreachable",
    }
    return words.get(member["state"], "has no status on the leader")
