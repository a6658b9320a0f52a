# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets and removes the quota of a tenant, and lists what the tenant owns."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mbit_per_second, mib, mib_per_second
from ansible_collections.blixard.core.plugins.module_utils._vm_fields import SPEC_FIELDS

FIELDS = {"vms": "vms", "vcpus": "vcpus", "memory": "memory_mib", "disk": "disk_mib", "images": "images"}
"""Option of the module -> field of Amounts."""
BACKUP_FIELDS = {"backups": "backups", "backup_size": "backup_mib"}
"""Option of the module -> field of BackupAmounts."""
EXTRA_FIELDS = {"image_size": "image_mib", "saved_memory": "saved_memory_mib", "devices": "devices"}
"""Option of the module -> field of ExtraAmounts."""
VM_FIELDS = {
    f"{bound}_{option}": f"{bound}_{SPEC_FIELDS[option]}"
    for option in ("cpu_weight", "cpu_limit", "disk_rate_limit", "disk_iops_limit", "network_rate_limit")
    for bound in ("default", "max")
}
VM_FIELDS["dedicated_cpus"] = "dedicated_cpus"
"""Option of the module -> field of VmLimits."""
_OPTIONAL_LIMITS = {"backup_limits": BACKUP_FIELDS, "extra_limits": EXTRA_FIELDS, "vm_limits": VM_FIELDS}
_PARSERS = {"_mib": mib, "_mib_per_second": mib_per_second, "_mbit_per_second": mbit_per_second}
"""The ending of a field's name -> the parser of its option."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Set or remove the quota and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    tenant = {"tenant": params["tenant"]}
    quota = client.call("QuotaService/GetTenantQuota", tenant)["quota"]
    given = _given_limits(params, FIELDS)
    wanted = {"limits": dict(quota["limits"], **given)}
    for name, fields in _OPTIONAL_LIMITS.items():
        changes = _given_limits(params, fields)
        if changes:
            wanted[name] = dict(quota.get(name, {}), **changes)
    before = _diff_fields(quota) if quota["own"] else None
    if params["state"] == "absent":
        after, wanted = None, {}
    else:
        after = _diff_fields(dict(quota, **wanted)) if given or len(wanted) > 1 else before
    result = change_result(f"quota of {params['tenant']}", before, after, check_mode)
    if not result["changed"] or check_mode:
        return dict(result, quota=dict(quota, own=after is not None, **wanted))
    if after is None:
        reply = client.call("QuotaService/RemoveTenantQuota", tenant)
    else:
        reply = client.call("QuotaService/SetTenantQuota", dict(tenant, **wanted))
    return dict(result, quota=reply["quota"], warnings=reply["warnings"])


def info(client: Client, params: dict) -> dict:
    """Return the quota that applies to one tenant, or all quotas that the caller may see."""
    if params["tenant"]:
        quotas = [client.call("QuotaService/GetTenantQuota", {"tenant": params["tenant"]})["quota"]]
    else:
        quotas = client.call("QuotaService/ListTenantQuotas", {})["quotas"]
    return {"changed": False, "quotas": quotas, "msg": format_count(len(quotas), "quota")}


def tenant_info(client: Client, params: dict) -> dict:
    """Return everything that a tenant owns."""
    reply = client.call("QuotaService/GetTenant", {"tenant": params["tenant"], "plan_removal": params["plan_removal"]})
    summary = format_count(len(reply["resources"]), "resource")
    return dict(reply, changed=False, complete=not reply["warnings"], msg=summary)


def _diff_fields(quota: dict) -> dict:
    optional = {**quota["backup_limits"], **quota["extra_limits"], **quota.get("vm_limits", {})}
    return dict(quota["limits"], **{field: limit for field, limit in optional.items() if limit})


def _given_limits(params: dict, fields: dict) -> dict:
    limits = {}
    for option, field in fields.items():
        if params[option] is not None:
            parse = next((parser for ending, parser in _PARSERS.items() if field.endswith(ending)), None)
            limits[field] = parse(option, params[option]) if parse else params[option]
            if limits[field] < 0:
                raise ApiError("invalid_argument", "must be 0 (no limit) or more", field=option)
    return limits
