# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads and changes cluster-wide settings."""

from __future__ import annotations

from typing import Any, NamedTuple

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._nodes import MEMBERS, spare_voters
from ansible_collections.blixard.core.plugins.module_utils._operation import wait_for_success
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mib


class Rules(NamedTuple):
    """A group of settings: its read and write methods, and the API field of each suboption."""

    read: str
    write: str
    fields: dict


RULES = {
    "placement": Rules(
        "ClusterService/GetPlacementRules",
        "ClusterService/SetPlacementRules",
        {
            "strategy": "strategy",
            "memory_overcommit": "memory_per_mille",
            "cpu_overcommit": "cpus_per_mille",
            "host_memory": "host_memory_mib",
            "free_disk": "free_disk_per_mille",
            "enforce": "enforced",
            "balance_mode": "balance_mode",
            "balance_threshold": "balance_threshold_percent",
            "balance_moves_per_hour": "balance_moves_per_hour",
        },
    ),
    "images": Rules(
        "ClusterService/GetImageRules",
        "ClusterService/SetImageRules",
        {name: name for name in ("replicas", "predict", "unused_days", "versions", "streaming")},
    ),
}
_PER_MILLE_OPTIONS = {
    "memory_overcommit": (1000, 0.001, 1000),
    "cpu_overcommit": (1000, 0.001, 10000),
    "free_disk": (10, 0, 90),
}
"""Conversion factor to the API's per-mille unit, and the valid range.

The range is checked here because the API would report it in per-mille.
"""
_BALANCING_RANGES = {"balance_threshold": (20, 100), "balance_moves_per_hour": (1, 60)}
"""Checked here too, because check mode does not send the rules to the API."""
_PLATFORM = "ClusterService/GetPlatform"


def info(client: Client, params: dict) -> dict:
    """Return the cluster's status, problems, members and settings.

    This also reads a cluster that is older than the last release, so that a playbook can plan its upgrade.

    :raises ApiError: without quorum, with the problems in `partial`.
    """
    try:
        status = client.call("ClusterService/GetClusterStatus", {})
    except ApiError as error:
        if error.code not in ("unavailable", "deadline_exceeded"):
            raise
        try:
            partial = _problems(client)
        except ApiError:
            raise error from None
        raise error.with_partial(partial)
    members = client.call(MEMBERS, {})
    platform = client.call(_PLATFORM, {})
    nodes = status["nodes"]
    return {
        "changed": False,
        "cluster": dict(
            status,
            members=members["members"],
            level=members["level"],
            can_miss=spare_voters(members["members"]),
            versions=sorted({node["version"] for node in nodes}),
        ),
        **_problems(client),
        "balancing": _balancing_status(client),
        **{group: _as_options(rules, client.call(rules.read, {})["rules"]) for group, rules in RULES.items()},
        "platform": {key: platform[key] for key in ("current", "newest")},
        "msg": f"{format_count(len(nodes), 'node')}, {format_count(status['vms'], 'VM')}, leader {status['leader']}",
    }


def _problems(client: Client) -> dict:
    """Return the result's keys for problems. They are null if the daemon is too old or a policy forbids the call."""
    try:
        reply = client.call("ProblemService/ListProblems", {})
    except ApiError as error:
        if error.code not in ("unsupported", "not_found", "permission_denied"):
            raise
        reply = {}
    return {
        "problems": reply.get("problems"),
        "omitted_problems": reply.get("omitted"),
        "fault_tolerance": reply.get("fault_tolerance"),
    }


def _balancing_status(client: Client) -> dict | None:
    """Return the status of load balancing; None if a node is too old or the caller may not read it."""
    try:
        reply = client.call("ClusterService/GetBalancingStatus", {})
    except ApiError as error:
        if error.code not in ("unsupported", "not_found", "failed_precondition", "permission_denied"):
            raise
        return None
    return dict(reply["evaluation"], moves_last_hour=reply["moves_last_hour"], migrations=reply["migrations"])


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the settings and return the task result.

    :raises ApiError: with the changes made so far in `partial`.
    """
    given = {group: _as_fields(group, params[group] or {}) for group in RULES}
    result = {"changed": False, "diff": [], "msg": "", "warnings": [], "operation": None}
    try:
        for group, fields in given.items():
            _set_rules(client, group, fields, check_mode, result)
        if params["raise_platform"]:
            _raise_platform(client, check_mode, result)
        if params["balance"]:
            _balance(client, params, check_mode, result)
    except ApiError as error:
        raise error.with_partial(result)
    return dict(result, msg=result["msg"] or "the cluster is already up to date")


def _set_rules(client: Client, group: str, given: dict, check_mode: bool, result: dict) -> None:
    rules = RULES[group]
    before = client.call(rules.read, {})["rules"]
    after = dict(before, **given)
    if after != before and not check_mode:
        # If "enforced" is not in the mask, the API enables enforcement whenever a limit is set.
        request = {"rules": after, "update_mask": [key for key in after if key in given or key == "enforced"]}
        with map_error_fields({f"rules.{field}": f"{group}.{option}" for option, field in rules.fields.items()}):
            result["warnings"] += client.call(rules.write, request).get("warnings", [])
    result[group] = _as_options(rules, after)
    _merge_result(result, change_result(f"rules for {group}", _as_options(rules, before), result[group], check_mode))


def _raise_platform(client: Client, check_mode: bool, result: dict) -> None:
    before = client.call(_PLATFORM, {})["current"]
    reply = client.call("ClusterService/RaisePlatform", {"dry_run": check_mode})
    if reply["changed"]:
        sides = (before, reply["newest" if check_mode else "current"])
        old, new = (platform and {key: platform[key] for key in ("number", "machine", "cpus")} for platform in sides)
        _merge_result(result, change_result("platform", old, new, check_mode))


def _balance(client: Client, params: dict, check_mode: bool, result: dict) -> None:
    request = {"moves": params["moves"], "by_load": params["by_load"], "dry_run": check_mode}
    reply = client.call("ClusterService/BalanceCluster", request)
    operation = reply["operation"]
    result["warnings"] += reply["warnings"]
    if reply["changed"]:
        moves = [f"{step['name']} migrates to {step['target']}: {step['reason']}\n" for step in operation["steps"]]
        done = "would migrate" if check_mode else "migrated" if params["wait"] else "will migrate"
        message = f"{format_count(len(moves), 'VM')} {done}"
        _merge_result(result, {"changed": True, "diff": {"prepared": "".join(moves)}, "msg": message})
    elif operation:
        _append_message(result, f"operation {operation['id']} was already rebalancing the cluster")
    if operation and params["wait"] and not check_mode:
        operation = wait_for_success(client, operation, params["wait_timeout"])
    result["operation"] = operation


def _merge_result(result: dict, part: dict) -> None:
    if part["changed"]:
        result["changed"] = True
        result["diff"].append(part["diff"])
        _append_message(result, part["msg"])


def _append_message(result: dict, message: str) -> None:
    result["msg"] += f"; {message}" if result["msg"] else message


def _as_fields(group: str, options: dict) -> dict:
    fields = RULES[group].fields
    return {fields[name]: _field_value(group, name, value) for name, value in options.items() if value is not None}


def _field_value(group: str, name: str, value: Any) -> Any:
    if name == "host_memory":
        return mib(f"{group}.{name}", value)
    if name in _BALANCING_RANGES:
        _check_range(f"{group}.{name}", value, *_BALANCING_RANGES[name])
    if name not in _PER_MILLE_OPTIONS:
        return value
    factor, least, most = _PER_MILLE_OPTIONS[name]
    _check_range(f"{group}.{name}", value, least, most)
    return round(value * factor)


def _check_range(option: str, value: float, least: float, most: float) -> None:
    if not least <= value <= most:
        raise ApiError("invalid_argument", f"must be from {least} to {most}", field=option)


def _as_options(rules: Rules, values: dict) -> dict:
    return {
        name: values[field] / _PER_MILLE_OPTIONS[name][0] if name in _PER_MILLE_OPTIONS else values[field]
        for name, field in rules.fields.items()
        if field in values  # an older daemon lacks the newer rules
    }
