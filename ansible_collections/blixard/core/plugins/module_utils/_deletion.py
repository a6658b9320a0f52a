# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Deletes networks, pools and security groups, whose API methods have the same form."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._tenants import call_for_tenant


def delete(client: Client, kind: str, method: str, params: dict, check_mode: bool) -> dict:
    """Delete the named resource if it exists, and return the task result.

    :raises ApiError: if the resource is in use or belongs to another tenant.
    """
    subject, request = f"{kind} {params['name']}", {"name": params["name"], "dry_run": check_mode}
    try:
        reply = call_for_tenant(client, kind, method, request, params["tenant"])
    except ApiError as error:
        if error.code != "not_found":
            raise
        return change_result(subject, None, None, check_mode)
    return change_result(subject, reply["before"], None, check_mode)
