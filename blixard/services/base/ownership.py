"""Rejects a change whose `tenant` is not the owner of the existing resource. Does no I/O.

Names are unique in the cluster, but two tenants may choose the same name. A caller that may act for
all tenants sets `tenant`, so that one tenant's playbook cannot change another tenant's resource.
"""

from __future__ import annotations

from typing import NamedTuple

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import ResourceKind
from blixard.services.base.call import Call
from blixard.services.base.resources import resource_of, subject_record
from blixard.state.cluster import ClusterState

ALL_TENANTS = "*"
"""The `tenant` of a request for a network or pool that is open to all tenants."""

_REMEDIES = {
    "vm": "use new_tenant to transfer the VM",
    "volume": "a volume can only be transferred together with its VM",
}


class _Subject(NamedTuple):
    """An existing resource. `owner` is empty if the resource serves all tenants."""

    kind: str
    name: str
    owner: str


def check_owner(call: Call, state: ClusterState) -> None:
    """Raise FAILED_PRECONDITION if the call names a tenant, and acts on another's resource.

    The handlers that set a schedule or a security group, or restore a backup, make their own check.
    """
    tenant = getattr(call.request, "tenant", "")
    if not tenant or (subject := _subject(call, state)) is None:
        return
    if (subject.owner or ALL_TENANTS) in {tenant, getattr(call.request, "new_tenant", "")}:
        return
    owner = f"belongs to tenant {subject.owner}" if subject.owner else "serves all tenants"
    remedy = _REMEDIES.get(subject.kind, "check the name and the tenant")
    message = f"{subject.kind} {subject.name} {owner}: {remedy}"
    raise BlixardError(Code.FAILED_PRECONDITION, message, field="tenant")


def _subject(call: Call, state: ClusterState) -> _Subject | None:
    match call.request:
        case r.DeleteBackupScheduleRequest(name=name) | r.PruneBackupScheduleRequest(name=name):
            schedule = state.schedules.get(name)
            return None if schedule is None else _Subject("schedule", name, schedule.tenant)
        case r.DeleteSecurityGroupRequest(name=name):
            group = state.security_groups.get(name)
            return None if group is None else _Subject("security group", name, group.tenant)
        case r.DeleteNetworkRequest(name=name):
            network = state.networks.get(name)
            return None if network is None else _Subject("network", name, network.spec.tenant)
        # A caller that is limited to tenants may delete no pool, and must not learn a pool's owner.
        case r.DeletePoolRequest(name=name) if not call.principal.tenants:
            pool = state.pools.get(name)
            return None if pool is None else _Subject("pool", name, pool.spec.tenant)
    # In any other request for an image, `tenant` transfers the image.
    deletes_image = isinstance(call.request, r.ApplyVmImageRequest) and call.request.absent
    is_bound = deletes_image or call.method.resource in {ResourceKind.VM, ResourceKind.VOLUME}
    if not is_bound or (record := subject_record(call, state)) is None:
        return None
    resource = resource_of(record)
    return _Subject(resource.kind, resource.name, resource.tenant)
