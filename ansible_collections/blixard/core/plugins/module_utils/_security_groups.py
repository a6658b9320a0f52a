# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages and lists security groups."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._deletion import delete
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Create, change or remove a security group, and return the task result.

    :raises ApiError: if a rule is invalid, or an API call fails.
    """
    subject = f"security group {params['name']}"
    if params["state"] == "absent":
        result = delete(client, "security group", "SecurityGroupService/DeleteSecurityGroup", params, check_mode)
        return dict(result, group=None)
    spec = {field: params[field] for field in ("name", "description", "allowed_addresses") if params[field] is not None}
    for field in ("ingress", "egress"):
        if params[field] is not None:
            spec[field] = [_rule(rule, f"{field}[{index}]") for index, rule in enumerate(params[field])]
    request = {"spec": spec, "update_mask": list(spec), "tenant": params["tenant"] or "", "dry_run": check_mode}
    reply = client.call("SecurityGroupService/SetSecurityGroup", request)
    result = change_result(subject, reply["before"] or None, reply["after"] or None, check_mode)
    return dict(result, group=reply["group"], warnings=reply.get("warnings", []))


def info(client: Client, params: dict) -> dict:
    """Return the security groups that match all given filters, sorted by name."""
    groups = client.call("SecurityGroupService/ListSecurityGroups", {"tenant": params["tenant"] or ""})["groups"]
    groups = [group for group in groups if not params["name"] or group["spec"]["name"] == params["name"]]
    return {"changed": False, "groups": groups, "msg": format_count(len(groups), "security group")}


def _rule(options: dict, field: str) -> dict:
    for key, value in options.items():
        # An empty variable must not open the VM to everything.
        if value == "" and key != "description":
            raise ApiError("invalid_argument", "must not be empty: omit the option to match all", field=f"{field}.{key}")
    return {key: value for key, value in options.items() if value}
