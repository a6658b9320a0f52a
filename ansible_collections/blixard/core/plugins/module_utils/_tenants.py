# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Restricts a task to the resources of the task's tenant."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

ALL_TENANTS = "*"
"""An empty option counts as omitted, so that an empty variable cannot open a resource to all tenants."""

_GETTERS = {
    "device class": ("DeviceService/GetDeviceClass", "device_class"),
    "image": ("VmImageService/GetVmImage", "image"),
    "network": ("NetworkService/GetNetwork", "network"),
    "pool": ("PoolService/GetPool", "pool"),
    "security group": ("SecurityGroupService/GetSecurityGroup", "group"),
    "volume": ("VolumeService/GetVolume", "volume"),
}
"""Kind of resource -> the method that returns it, and the field of the reply."""


def require_owner(subject: str, resource: dict | None, tenant: str | None) -> None:
    """Raise an ApiError if `tenant` is set, and an existing resource has another owner."""
    if tenant and resource is not None and _owner(resource) != tenant:
        owner = _owner(resource)
        fact = "serves all tenants" if owner == ALL_TENANTS else f"belongs to tenant {owner}"
        raise ApiError("failed_precondition", f"{subject} {fact}: check the name and the tenant", field="tenant")


def transfer_warnings(client: Client, kind: str, identity: dict, tenant: str | None) -> list[str]:
    """Return a warning if setting `tenant` takes an image, network or pool away from another tenant."""
    resource = find_resource(client, kind, identity) if tenant else None
    if resource is None or _owner(resource) in (tenant, ALL_TENANTS):
        return []
    effect = "opens it to all tenants" if tenant == ALL_TENANTS else f"transfers it to tenant {tenant}"
    return [f"{kind} {':'.join(identity.values())} belongs to tenant {_owner(resource)}, and this task {effect}"]


def find_resource(client: Client, kind: str, identity: dict) -> dict | None:
    """Return the resource with the name in `identity`, or None."""
    method, field = _GETTERS[kind]
    try:
        return client.call(method, identity)[field]
    except ApiError as error:
        if error.code != "not_found":
            raise
        return None


def _owner(resource: dict) -> str:
    return (resource if "tenant" in resource else resource["spec"])["tenant"] or ALL_TENANTS
