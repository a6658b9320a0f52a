"""Checks what a change expects: a new resource (`create_only`), a UUID, or a revision. No I/O.

The check runs on the state from which a command is built. The command carries the revision of that
state, so a concurrent change causes a conflict, and the next attempt repeats the check.

Some settings, such as policies and quotas, store no counter. Their revision is a fingerprint, and
their commands carry the previous settings.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.governing import ExtraAmounts, VmLimits
from blixard.model.image import Placing
from blixard.model.replicated.notifications import TargetRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.requests.policies import SetPolicyRequest, SetTenantQuotaRequest
from blixard.model.volume import VolumeRecord
from blixard.security import cedar
from blixard.state.access import quotas
from blixard.state.cluster import ClusterState

_RECORDS: Mapping[type, tuple[str, Callable[[ClusterState, str], Any]]] = {
    r.ApplyVmRequest: ("VM", lambda state, name: state.vm(name)),
    r.UpdateVmRequest: ("VM", lambda state, name: state.vm(name)),
    r.ApplyVolumeRequest: ("volume", lambda state, name: state.volumes.get(name)),
    r.SetBackupScheduleRequest: ("schedule", lambda state, name: state.schedules.get(name)),
    r.SetOffsiteCopyRequest: ("off-site copy", lambda state, name: state.offsite_copies.get(name)),
    r.SetNetworkRequest: ("network", lambda state, name: state.networks.get(name)),
    r.SetDeviceClassRequest: ("device class", lambda state, name: state.device_classes.get(name)),
    r.SetPoolRequest: ("pool", lambda state, name: state.pools.get(name)),
    r.SetSecurityGroupRequest: (
        "security group",
        lambda state, name: state.security_groups.get(name),
    ),
}
"""The resources that store a counter: their noun, and how to find them by name."""


class _Resource(NamedTuple):
    """The resource that a request changes. `revision` is None if the resource does not exist."""

    title: str
    revision: int | None
    name_field: str = ""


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


def target_revision(target: TargetRecord) -> int:
    """Return the revision of a notification target's settings and secrets."""
    return content_revision(target.revision)


def check_expectation(request: Any, state: ClusterState) -> None:
    """Raise ALREADY_EXISTS or CONFLICT if the resource is not as the request expects it."""
    # A backup commits only its audit record, at the end. Its VM may have been renamed by then.
    if not isinstance(request, r.BackupVmRequest):
        check_identity(request, state)
    if getattr(request, "create_only", False):
        _check_is_new(request, state)
    if getattr(request, "expect_revision", 0):
        _check_revision(request, state)


def check_identity(request: Any, state: ClusterState) -> None:
    """Raise CONFLICT unless the request's VM or volume has the UUID `expect_uuid`, if that is set.

    A revision cannot tell two resources of the same name apart, because each starts a new count.
    """
    if not getattr(request, "expect_uuid", ""):
        return
    record: VmRecord | VolumeRecord | None
    match request:
        case r.ApplyVolumeRequest(name=name):
            noun, record = "volume", state.volumes.get(name)
        case r.ApplyVmRequest():
            name = request.clone_of or request.spec.name
            noun, record = "VM", state.vm(name) or state.vm(request.new_name)
        case r.MigrateVmRequest(vm_name=name):
            noun, record = "VM", state.vm(name)
        case _:
            noun, name, record = "VM", request.name, state.vm(request.name)
    if record is None or record.uuid != request.expect_uuid:
        message = f"{noun} {name} was deleted or renamed after it was read"
        if record is not None and record.name == name:
            message += f", and another {noun} has its name now"
        raise BlixardError(Code.CONFLICT, message, field="expect_uuid")


def _check_is_new(request: Any, state: ClusterState) -> None:
    title, revision, field = _resource(request, state)
    exists = revision is not None
    match request:
        case SetTenantQuotaRequest(tenant=tenant):
            exists = tenant in state.quotas  # The revision also covers the default quota.
        case SetPolicyRequest(name=name) if name in cedar.DEFAULT_SET:
            title, exists = f"the built-in policy {name}", True
        case r.ApplyVmRequest(new_name=name) if state.vm(name):
            # ApplyVm would take this VM for the result of an earlier renaming, and update it.
            title, exists, field = f"VM {name}", True, "new_name"
    if exists:
        is_vm_or_volume = isinstance(request, r.ApplyVmRequest | r.ApplyVolumeRequest)
        reason = Reason.NAME_IN_USE if is_vm_or_volume else ""
        raise BlixardError(
            Code.ALREADY_EXISTS, f"{title} already exists", field=field, reason=reason
        )


def _check_revision(request: Any, state: ClusterState) -> None:
    title, revision, _ = _resource(request, state)
    if revision is None:
        message = f"{title} was deleted or renamed after it was read"
    elif revision != request.expect_revision:
        message = (
            f"{title} was changed after it was read (revision {revision}, expected "
            f"{request.expect_revision}): read it again, and repeat the change"
        )
    else:
        return
    raise BlixardError(Code.CONFLICT, message, field="expect_revision")


def _resource(request: Any, state: ClusterState) -> _Resource:
    field = ""
    revision: int | None
    match request:
        case SetPolicyRequest(name=name):
            policy = state.policies.get(name)
            title, field = f"policy {name}", "name"
            revision = None if policy is None else content_revision(policy.text)
        case SetTenantQuotaRequest(tenant=tenant):
            title, field = f"the quota of {tenant}", "tenant"
            revision = quota_revision(state, tenant)
        case r.SetNotificationTargetRequest(spec=spec):
            target = state.notifications.targets.get(spec.name)
            title, field = f"notification target {spec.name}", "spec.name"
            revision = None if target is None else target_revision(target)
        case r.SetImageRulesRequest():
            title, revision = "an image rule", content_revision(state.image_rules)
        case r.SetPlacementRulesRequest():
            title, revision = "a placement rule", content_revision(state.placement_rules)
        case r.SetVmRetentionRequest():
            title, revision = "the retention", content_revision(state.vm_retention_seconds)
        case r.ApplyVmImageRequest():
            title = f"{request.name}:{request.version}"
            image = state.images.get(title)
            revision = None if image is None else _revision_for_apply(request, image.placed)
        case _:
            noun, find = _RECORDS[type(request)]
            has_spec = hasattr(request, "spec")
            name, field = (request.spec.name, "spec.name") if has_spec else (request.name, "name")
            record = find(state, name)
            title, revision = f"{noun} {name}", None if record is None else record.revision
    return _Resource(title, revision, field)


def _revision_for_apply(request: r.ApplyVmImageRequest, current: Placing) -> int:
    """Return an image's revision, or the expected revision if the distribution is as requested.

    ApplyVmImage can commit the distribution first, which must not conflict with its second command.
    """
    given = {name: getattr(request.placing or Placing(), name) for name in request.placing_mask}
    revision = image_revision(current)
    is_applied = given and image_revision(msgspec.structs.replace(current, **given)) == revision
    return request.expect_revision if is_applied else revision
