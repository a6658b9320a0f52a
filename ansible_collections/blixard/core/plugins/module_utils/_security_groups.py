# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages and lists security groups."""

from __future__ import annotations

from typing import Mapping

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._conflicts import call_despite_conflicts
from ansible_collections.blixard.core.plugins.module_utils._deletion import delete
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count

RULE_LISTS = ("ingress", "egress", "remove_ingress", "remove_egress")
"""The options that are lists of rules."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Create, change or remove a security group, and return the task result.

    :raises ApiError: if a rule is invalid, or an API call fails.
    """
    subject = f"security group {params['name']}"
    if params["state"] == "absent":
        result = delete(client, "security group", "SecurityGroupService/DeleteSecurityGroup", params, check_mode)
        return dict(result, group=None)
    request = _request(params, check_mode)
    reply = call_despite_conflicts(client, "SecurityGroupService/SetSecurityGroup", request)
    warnings = reply.get("warnings", [])
    if "remove" in request and not reply["before"]:
        warnings.append(f"{subject} is new, so it has no entries to remove: check the name")
    result = change_result(subject, reply["before"] or None, reply["after"] or None, check_mode)
    return dict(result, group=reply["group"], warnings=warnings)


def info(client: Client, params: dict) -> dict:
    """Return the security groups that match all given filters, sorted by name."""
    groups = client.call("SecurityGroupService/ListSecurityGroups", {"tenant": params["tenant"] or ""})["groups"]
    groups = [group for group in groups if not params["name"] or group["spec"]["name"] == params["name"]]
    return {"changed": False, "groups": groups, "msg": format_count(len(groups), "security group")}


def is_returned_rule(rule: Mapping) -> bool:
    """Return whether a rule has the form in which the API returns it, where an empty field matches everything.

    A rule that was written by hand never needs both `address` and `label`, because they exclude each other.
    """
    return bool(rule.get("protocol")) and all(isinstance(rule.get(key), str) for key in ("ports", "address", "label"))


def _request(params: dict, check_mode: bool) -> dict:
    spec = {field: params[field] for field in ("name", "description") if params[field] is not None}
    request = {"spec": spec, "tenant": params["tenant"] or "", "dry_run": check_mode}
    for field in ("ingress", "egress", "allowed_addresses"):
        if params[field] is not None:
            entries = spec if params[f"purge_{field}"] else request.setdefault("add", {})
            entries[field] = _entries(params, field)
        if params[f"remove_{field}"]:
            request.setdefault("remove", {})[field] = _entries(params, f"remove_{field}")
    return dict(request, update_mask=list(spec))


def _entries(params: dict, option: str) -> list:
    if option not in RULE_LISTS:
        return params[option]
    return [_rule(rule, f"{option}[{index}]") for index, rule in enumerate(params[option])]


def _rule(options: dict, field: str) -> dict:
    for key, value in options.items():
        # An empty variable must not open the VM to everything.
        if value == "" and key != "description" and not is_returned_rule(options):
            raise ApiError("invalid_argument", "must not be empty: omit the option to match all", field=f"{field}.{key}")
    return {key: value for key, value in options.items() if value}
