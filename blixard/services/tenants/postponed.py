"""Decides which removals must wait for a later plan, because their commands could fail. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from blixard.model.governing import TenantResource
from blixard.model.replicated.records import VmRecord
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Effect
from blixard.state.backup.coverage import backup_coverage
from blixard.state.cluster import ClusterState
from blixard.state.images.former_images import kept_images
from blixard.state.indexes.volumes import held_volumes
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import root_disk, volume_disk

Key = tuple[str, str]
"""A resource's kind and name. The VM's UUID replaces the name for a copy of a VM."""
_SOURCES_OF_CHANGE = {"token", "session", "schedule"}


def postpone(resource: TenantResource, reason: str) -> TenantResource:
    """Replace a resource's commands with the reason, unless the reason is ''."""
    if not (reason and resource.removal):
        return resource
    return replace(resource, detail="; ".join(filter(None, (resource.detail, reason))), removal=())


def postpone_while_active(plan: Sequence[TenantResource]) -> Sequence[TenantResource]:
    """Remove only tokens and schedules while the tenant can still outdate the rest of the plan."""
    if any(each.kind in _SOURCES_OF_CHANGE and each.removal for each in plan):
        reason = "plan again after the tokens and schedules are removed"
    elif any(each.kind == "operation" for each in plan):
        reason = "plan again after the operations have ended"
    else:
        return plan
    return [each if each.kind in _SOURCES_OF_CHANGE else postpone(each, reason) for each in plan]


def vm_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why a plan cannot delete the VM, or ''."""
    if reason := unreachable_reason(state, vm.node):
        return reason
    if vm_activities.has_effect(vm, Effect.REMOVES_VM):
        return "a deletion is in progress"
    activity = vm_activities.obstacle(state, vm, Action.DELETE)
    return f"the VM is busy ({activity})" if activity else ""


def resources_in_use(state: ClusterState, tenant: str) -> dict[Key, str]:
    """Return the resources that must wait for another resource, each with the reason."""
    reasons: dict[Key, str] = {}
    for vm in state.vms.values():
        if vm.owner != tenant:
            continue
        if vm_blocker(state, vm):
            reasons |= dict.fromkeys(_needed_by(vm), "needed by a VM that stays")
        elif (coverage := backup_coverage(state, vm)) and coverage.scheduled:
            reasons["backups", vm.uuid] = "still scheduled: plan again after the VM is deleted"
    for vm in state.retained_vms():
        if vm.owner == tenant and unreachable_reason(state, vm.node):
            reasons |= dict.fromkeys(_storage_of(vm), "needed by a deleted VM that stays")
    for name, volume in state.volumes.items():
        if ("volume", name) in reasons or unreachable_reason(state, volume.node):
            for pool in volume_disk(volume).pools:
                reasons["pool", pool] = "holds a volume that stays"
    for disk, image, _ in kept_images(state):
        if ("old_disk", disk.vm) in reasons:
            reasons["image", image] = "needed by an old disk that stays"
    return reasons


def _storage_of(vm: VmRecord) -> Iterator[Key]:
    yield from (("pool", pool) for pool in root_disk(vm).pools)
    yield from (("image", key) for key, _ in vm.images)


def _needed_by(vm: VmRecord) -> Iterator[Key]:
    yield from _storage_of(vm)
    yield from (("pool", replica.pool) for replica in vm.kept_standbys if replica.pool)
    yield from ((kind, vm.uuid) for kind in ("backups", "old_disk", "trash"))
    yield from (("volume", name) for name in held_volumes(vm))
    yield from (("device_class", name) for name in vm.spec.devices)
    yield from (("network", nic.network) for nic in vm.spec.nics)
    yield from (("security_group", name) for name in vm.spec.security_groups)
