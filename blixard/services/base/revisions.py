"""Rejects an update that is based on an outdated revision of its resource. Does no I/O.

The check runs on the state from which a command is built. The command carries the revision of that
state, so a concurrent change causes a conflict, and the next attempt repeats the check.

Policies, quotas and the distribution of images store no counter. Their revision is a fingerprint of
the settings, and their commands carry the previous settings.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import ExtraAmounts, VmLimits
from blixard.model.image import Placing
from blixard.model.requests.policies import SetPolicyRequest, SetTenantQuotaRequest
from blixard.state.access import quotas
from blixard.state.cluster import ClusterState

_RECORDS: Mapping[type, Callable[[ClusterState, str], Any]] = {
    r.ApplyVmRequest: lambda state, name: state.vm(name),
    r.UpdateVmRequest: lambda state, name: state.vm(name),
    r.SetBackupScheduleRequest: lambda state, name: state.schedules.get(name),
    r.SetOffsiteCopyRequest: lambda state, name: state.offsite_copies.get(name),
    r.SetNetworkRequest: lambda state, name: state.networks.get(name),
    r.SetDeviceClassRequest: lambda state, name: state.device_classes.get(name),
    r.SetPoolRequest: lambda state, name: state.pools.get(name),
    r.SetSecurityGroupRequest: lambda state, name: state.security_groups.get(name),
}


def content_revision(*settings: object) -> int:
    """Return a fingerprint that is never 0, and small enough for a JSON number."""
    return int.from_bytes(hashlib.sha256(msgspec.json.encode(settings)).digest()[:6]) + 1


def quota_revision(state: ClusterState, tenant: str) -> int:
    """Return the revision of the limits that apply to a tenant."""
    limits = quotas.limits(state, tenant, state.level)
    # Unset extra limits are left out, as in 0.19.0: all nodes must compute the same revision.
    extra = {quotas.extra_limits(state, tenant)} - {ExtraAmounts()}
    per_vm = {quotas.vm_limits(state, tenant)} - {None, VmLimits()}
    return content_revision(limits, quotas.backup_limits(state, tenant), *extra, *per_vm)


def image_revision(placing: Placing) -> int:
    """Return the revision of an image's distribution. Prefetches end by themselves."""
    return content_revision(placing.replicas, sorted(set(placing.pins)))


def check_revision(request: Any, state: ClusterState) -> None:
    """Raise CONFLICT if the request expects a revision that its resource does not have."""
    if not getattr(request, "expect_revision", 0):
        return
    name, revision = _current_revision(request, state)
    if revision is None:
        message = f"{name} was deleted or renamed after it was read"
    elif revision != request.expect_revision:
        message = (
            f"{name} was changed after it was read (revision {revision}, expected "
            f"{request.expect_revision}): read it again, and repeat the change"
        )
    else:
        return
    raise BlixardError(Code.CONFLICT, message, field="expect_revision")


def _current_revision(request: Any, state: ClusterState) -> tuple[str, int | None]:
    """Return the name of the request's resource, and its revision if the resource exists."""
    match request:
        case SetPolicyRequest(name=name):
            policy = state.policies.get(name)
            return name, None if policy is None else content_revision(policy.text)
        case SetTenantQuotaRequest(tenant=tenant):
            return f"the quota of {tenant}", quota_revision(state, tenant)
        case r.SetImageRulesRequest():
            return "an image rule", content_revision(state.image_rules)
        case r.ApplyVmImageRequest():
            key = f"{request.name}:{request.version}"
            image = state.images.get(key)
            return key, None if image is None else _revision_for_apply(request, image.placed)
    record = _RECORDS[type(request)](state, request.spec.name)
    return request.spec.name, None if record is None else record.revision


def _revision_for_apply(request: r.ApplyVmImageRequest, current: Placing) -> int:
    """Return an image's revision, or the expected revision if the distribution is as requested.

    ApplyVmImage can commit the distribution first, which must not conflict with its second command.
    """
    given = {name: getattr(request.placing or Placing(), name) for name in request.placing_mask}
    revision = image_revision(current)
    is_applied = given and image_revision(msgspec.structs.replace(current, **given)) == revision
    return request.expect_revision if is_applied else revision
