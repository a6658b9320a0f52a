# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Deletes networks, pools and security groups, and predicts the deletion of a resource that is still in use."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._tenants import find_resource

_DIFF_FIELDS = ("name", "version", "tenant", "sha256", "size_mib", "pool")
"""The fields that a diff shows in addition to the resource's `spec`, if it has one."""


def delete(client: Client, kind: str, method: str, params: dict, check_mode: bool) -> dict:
    """Delete the named resource if it exists, and return the task result.

    :raises ApiError: if the resource is in use or belongs to another tenant.
    """
    subject, request = f"{kind} {params['name']}", {"name": params["name"], "dry_run": check_mode}
    if params["tenant"]:
        request["tenant"] = params["tenant"]
    try:
        reply = client.call(method, request)
    except ApiError as error:
        if error.code == "not_found":
            return change_result(subject, None, None, check_mode)
        if not check_mode:
            raise
        return assumed_deletion(client, kind, {"name": params["name"]}, error)
    return change_result(subject, reply["before"], None, check_mode)


def assumed_deletion(client: Client, kind: str, identity: dict, error: ApiError) -> dict:
    """Return the check mode result for a resource that is in use, because an earlier task may remove its users.

    :raises ApiError: `error`, if the dry run of the deletion failed for another reason.
    """
    if (error.code, error.field) != ("failed_precondition", "name") or error.reason == "deletion_protected":
        raise error
    resource = find_resource(client, kind, identity) or {}
    fields = {**{field: resource.get(field) for field in _DIFF_FIELDS}, **resource.get("spec", {})}
    before = {field: value for field, value in fields.items() if value}
    result = change_result(f"{kind} {':'.join(identity.values())}", before or None, None, True)
    return dict(result, warnings=[f"{error.message}. Check mode assumes that an earlier task resolves this"])
