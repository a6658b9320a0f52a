# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets and removes the quota of a tenant."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import mib

FIELDS = {"vms": "vms", "vcpus": "vcpus", "memory": "memory_mib", "disk": "disk_mib", "images": "images"}
"""Option of the module -> field of Amounts."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """The task's result. :raises ApiError: as the API does."""
    tenant = {"tenant": params["tenant"]}
    quota = client.call("QuotaService/GetTenantQuota", tenant)["quota"]
    if "own" not in quota:
        raise ApiError("unsupported", "managing quotas needs Blixard 0.9.0 or later on the node")
    before = quota["limits"] if quota["own"] else None
    if params["state"] == "absent":
        after = None
    else:
        given = _given(params)
        after = dict(quota["limits"], **given) if given else before
    result = change(f"quota of {params['tenant']}", before, after, check_mode)
    if not result["changed"] or check_mode:
        return dict(result, quota=dict(quota, limits=after or quota["limits"], own=after is not None))
    if after is None:
        reply = client.call("QuotaService/RemoveTenantQuota", tenant)
    else:
        reply = client.call("QuotaService/SetTenantQuota", dict(tenant, limits=after))
    return dict(result, quota=reply["quota"], warnings=reply["warnings"])


def _given(params: dict) -> dict:
    limits = {}
    for option, field in FIELDS.items():
        if params[option] is not None:
            limits[field] = mib(option, params[option]) if field.endswith("_mib") else params[option]
            if limits[field] < 0:
                raise ApiError("invalid_argument", "must be 0 (no limit) or more", field=option)
    return limits
