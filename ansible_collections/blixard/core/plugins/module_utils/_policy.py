# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets and removes a named text of Cedar policies."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Set or remove the policy and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    name = params["name"]
    policies = client.call("PolicyService/ListPolicies", {})["policies"]
    policy = next((candidate for candidate in policies if candidate["name"] == name), None)
    if policy and policy["built_in"]:
        raise ApiError("invalid_argument", f"{name} is built in and cannot be changed", field="name")
    if params["state"] == "present" and params["text"] is None:
        raise ApiError("invalid_argument", "has no value. To remove the policy, use state=absent", field="text")
    text = params["text"] if params["state"] == "present" else None
    result = change_result(f"policy {name}", policy and policy["text"], text, check_mode)
    if not result["changed"]:
        return dict(result, policy=policy)
    if text is None:
        if not check_mode:
            client.call("PolicyService/DeletePolicy", {"name": name})
        return dict(result, policy=None)
    if check_mode:
        reply = client.call("PolicyService/CheckPolicy", {"text": text})
        policy = {"name": name, "text": text, "built_in": False, "changed_at_ms": 0}
    else:
        reply = client.call("PolicyService/SetPolicy", {"name": name, "text": text})
        policy = reply["policy"]
    return dict(result, policy=policy, warnings=reply["warnings"])


def info(client: Client, params: dict) -> dict:
    """Return all policies, or the named policy."""
    policies = client.call("PolicyService/ListPolicies", {})["policies"]
    policies = [policy for policy in policies if params["name"] in (None, policy["name"])]
    count = "1 policy" if len(policies) == 1 else f"{len(policies)} policies"
    return {"changed": False, "policies": policies, "msg": count}
