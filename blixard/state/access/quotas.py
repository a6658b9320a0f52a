"""Quota rules: a tenant's usage, the usage that a command adds, and the check against limits.

The same check runs before a command is proposed and when it is applied. A tenant above a limit
keeps its resources, and may change them as long as the usage does not grow.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.governing import (
    QUOTAS_MAX,
    Amounts,
    BackupAmounts,
    ExtraAmounts,
    QuotaRecord,
    VmLimits,
)
from blixard.model.pool import ANY_TENANT
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken
from blixard.model.tenant import DEFAULT, SHARED, stored
from blixard.model.vm import DiskSpec
from blixard.model.vm_recovery import OldDiskCause, RebuildVm
from blixard.model.volume import MIB, VolumeRecord
from blixard.state.backup import restores
from blixard.state.backup.live_copies import replaced_record
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import disks_in
from blixard.state.replay_levels import DEFAULT_QUOTA_LEVEL, OWNERSHIP_LEVEL, TAKEN_LEVEL
from blixard.state.vm.tenant_transfer import transferred_images

RuleResult = tuple[ClusterState, str]

DEFAULT_QUOTA_TENANT = "*"
"""The tenant name of the default quota, which applies to tenants without their own."""

_REQUEST_FIELDS = {
    "vms": "spec.name",
    "vcpus": "spec.vcpus",
    "memory_mib": "spec.memory_mib",
    "disk_mib": "spec.disk_mib",
    "images": "name",
}


def put(state: ClusterState, command: c.Command, body: c.PutQuota) -> RuleResult:
    """Set a tenant's limits."""
    tenant = body.quota.tenant
    if body.before is not UNSET and body.before != state.quotas.get(tenant):
        raise Refused(Code.CONFLICT, f"the quota of tenant {tenant} was changed concurrently")
    if tenant not in state.quotas and len(state.quotas) >= QUOTAS_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED, f"the limit of {QUOTAS_MAX} tenants with quotas is reached"
        )
    return replace(state, quotas=state.quotas.insert(tenant, body.quota)), tenant


def drop(state: ClusterState, command: c.Command, body: c.DropQuota) -> RuleResult:
    """Remove a tenant's quota."""
    if body.tenant not in state.quotas:
        raise Refused(Code.NOT_FOUND, f"tenant {body.tenant} has no quota", field="new_tenant")
    return replace(state, quotas=state.quotas.remove(body.tenant)), body.tenant


def known_tenants(state: ClusterState) -> set[str]:
    """Return every tenant that has a quota, a resource or a token."""
    tokens = (token.tenants for token in state.tokens.values() if token.tenants is not UNSET)
    return {
        *state.quotas,
        *(name for names in tokens for name in names),
        *(vm.owner for vm in state.vms.values()),
        *(deleted.vm.owner for deleted in state.deleted_vms.values()),
        *(volume.owner for volume in state.volumes.values()),
        *(image.owner for image in state.images.values()),
        *(disk.owner for disk in state.old_disks.values()),
        *(group.tenant for group in state.security_groups.values()),
        *(schedule.tenant for schedule in state.schedules.values() if schedule.tenant),
    } - {DEFAULT_QUOTA_TENANT}


def limits(state: ClusterState, tenant: str, level: int) -> Amounts:
    """Return a tenant's limits, from its own quota or the default quota.

    The default quota does not apply to the tenants ``default`` and ``shared``, whose resources
    belong to the cluster's operators.

    :param level: the feature level of the command being checked.
    """
    quota = _effective_quota(state, tenant, level)
    return _ZERO_USAGE if quota is None else quota.limits


def backup_limits(state: ClusterState, tenant: str) -> BackupAmounts:
    """Return a tenant's backup limits, from its own quota or the default quota.

    The node that takes a backup enforces these limits, by counting the backups in the store.
    """
    quota = _effective_quota(state, tenant, state.level)
    return BackupAmounts() if quota is None else quota.backup_limits or BackupAmounts()


def extra_limits(state: ClusterState, tenant: str) -> ExtraAmounts:
    """Return a tenant's limits for images, saved memory and devices."""
    quota = _effective_quota(state, tenant, state.level)
    return ExtraAmounts() if quota is None else quota.extra_limits or ExtraAmounts()


def vm_limits(state: ClusterState, tenant: str) -> VmLimits | None:
    """Return the limits for each VM of a tenant, or None if no quota applies to the tenant."""
    quota = _effective_quota(state, tenant, state.level)
    return None if quota is None else quota.vm_limits or VmLimits()


def _effective_quota(state: ClusterState, tenant: str, level: int) -> QuotaRecord | None:
    quota = state.quotas.get(tenant)
    if quota is None and level >= DEFAULT_QUOTA_LEVEL and tenant not in {DEFAULT, SHARED}:
        return state.quotas.get(DEFAULT_QUOTA_TENANT)
    return quota


def tenant_usage(state: ClusterState, tenant: str, level: int) -> Amounts:
    """Return a tenant's usage, counted by the rules of the given feature level."""
    stored_tenant = stored(tenant)
    vms = [vm for vm in state.vms.values() if vm.tenant == stored_tenant]
    sizes = [_vm_resources(vm, level) for vm in vms]
    volumes = sum(
        volume.size_mib for volume in state.volumes.values() if volume.tenant == stored_tenant
    )
    return Amounts(
        vms=len(vms),
        vcpus=sum(size.vcpus for size in sizes),
        memory_mib=sum(size.memory_mib for size in sizes),
        disk_mib=volumes
        + _retained_mib(state, tenant)
        + sum(
            _cancellation_mib(state, vm) for vm in vms if vm.live_copy and level >= OWNERSHIP_LEVEL
        )
        + _former_roots_mib(state, tenant)
        + sum(_ceil_mib(vm.disk_bytes) + _replica_mib(state, vm) for vm in vms),
        images=sum(1 for image in state.images.values() if image.tenant == stored_tenant),
    )


def _cancellation_mib(state: ClusterState, vm: VmRecord) -> int:
    """Return by how much a VM's disks grow if its live restore is cancelled."""
    if not (vm.live_copy and vm.live_copy.replaced and (earlier := replaced_record(vm))):
        return 0
    copied = filter(None, map(state.volumes.get, vm.live_copy.volumes))
    then, now = (
        _ceil_mib(record.disk_bytes)
        + _replica_mib(state, record)
        + sum(v.size_mib for v in volumes)
        for record, volumes in ((earlier, vm.live_copy.replaced.volumes), (vm, tuple(copied)))
    )
    return max(0, then - now)


def _former_roots_mib(state: ClusterState, tenant: str) -> int:
    """Return the size of the root disks that a tenant's rebuilds have left on the nodes."""
    disks = (
        disk
        for disk in state.old_disks.values()
        if disk.cause is OldDiskCause.REBUILD and disk.owner == tenant
    )
    return sum(_ceil_mib(disk.origin.disk_bytes) for disk in disks if disk.origin)


def _retained_mib(state: ClusterState, tenant: str) -> int:
    """Return the size of a tenant's deleted VMs, which would otherwise fill the nodes unchecked."""
    return sum(_ceil_mib(vm.disk_bytes) for vm in state.retained_vms() if vm.owner == tenant)


def check(state: ClusterState, body: c.Body, level: int) -> None:
    """Check a command against its tenant's quota.

    :param level: the command's feature level.
    :raises Refused: RESOURCE_EXHAUSTED if the command takes the tenant above a limit.
    """
    if not state.quotas:
        return
    tenant, added = added_usage(state, body, level)
    tenant_limits = limits(state, tenant, level)
    if _ZERO_USAGE in {tenant_limits, added}:
        return
    used = tenant_usage(state, tenant, level)
    for name in Amounts.__struct_fields__:
        more, limit = getattr(added, name), getattr(tenant_limits, name)
        if limit and more > 0 and getattr(used, name) + more > limit:
            field = _REQUEST_FIELDS[name]
            if isinstance(body, c.CreateVolume | c.ChangeVolume):
                field = "size_mib"
            elif isinstance(body, c.RevertVm):
                field = "snapshot"
            elif isinstance(body, c.ChangeVm) and body.tenant is not UNSET:
                field = "new_tenant"
            elif name == "disk_mib" and _added_replica_mib(state, body) == more:
                field = "spec.protect"
            message = (
                f"quota {name} of tenant {tenant} is {limit}: {getattr(used, name)} used, {more} "
                "more requested"
            )
            if name == "disk_mib" and (retained_mib := _retained_mib(state, tenant)):
                message += f"; deleted VMs use {retained_mib}: see 'blixard vm deleted'"
            if name == "disk_mib" and (former_mib := _former_roots_mib(state, tenant)):
                message += f"; former root disks use {former_mib}: see 'blixard vm old-disk list'"
            raise Refused(Code.RESOURCE_EXHAUSTED, message, field=field)


def check_pool(
    before: ClusterState, after: ClusterState, pool: str, tenant: str, field: str
) -> None:
    """Check a command's effect against the tenant's quota in a storage pool.

    :raises Refused: RESOURCE_EXHAUSTED if the command takes the tenant above the limit.
    """
    pool_quotas = after.pools[pool].spec.quotas_mib
    default = 0 if tenant in {DEFAULT, SHARED} else pool_quotas.get(ANY_TENANT, 0)
    if not (limit := pool_quotas.get(tenant, default)):
        return
    used, wanted = (
        sum(disk.size_mib for disk in disks_in(state, pool) if disk.tenant == tenant)
        for state in (before, after)
    )
    if wanted > max(used, limit):
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"the quota of tenant {tenant} in pool {pool} is {limit} MiB: {used} used, "
            f"{wanted - used} more requested",
            field=field,
        )


def added_usage(state: ClusterState, body: c.Body, level: int) -> tuple[str, Amounts]:
    """Return the tenant whose quota applies to a command, and the usage that the command adds."""
    tenant, added = _added_usage_without_replicas(state, body, level)
    more = _added_replica_mib(state, body)
    return tenant, replace(added, disk_mib=added.disk_mib + more) if more else added


def _replica_mib(state: ClusterState, vm: VmRecord) -> int:
    """Return the MiB charged for a VM's requested replicas.

    Each replica is charged the size of the VM's disks.
    """
    if not vm.spec.protect.copies:
        return 0
    volumes = ((disk, state.volumes.get(disk.volume)) for disk in vm.spec.disks)
    size = sum(max(disk.size_mib, volume.size_mib if volume else 0) for disk, volume in volumes)
    return vm.spec.protect.copies * (_ceil_mib(vm.disk_bytes) + size)


def _added_replica_mib(state: ClusterState, body: c.Body) -> int:
    match body:
        case c.CreateVm():
            return _replica_mib(state, body.vm)
        case c.ImportVm():
            replaced = restores.replaced_vm(state, body)
            return _replica_mib(state, body.vm) - (
                0 if replaced is None else _replica_mib(state, replaced)
            )
        case c.ChangeVm() if (vm := state.vms.get(body.uuid)) is not None:
            changed = replace(vm, spec=body.spec, disk_bytes=max(body.disk_bytes, vm.disk_bytes))
            old_mib = _replica_mib(state, vm) if body.tenant in {UNSET, vm.owner} else 0
            return _replica_mib(state, changed) - old_mib
        case c.ChangeVolume() if (volume := state.volumes.get(body.name)) is not None:
            attached_vm = state.vm_by_volume(body.name)
            copies = 0 if attached_vm is None else attached_vm.spec.protect.copies
            return copies * (body.size_mib - volume.size_mib)
        case _:
            return 0


def _added_usage_without_replicas(
    state: ClusterState, body: c.Body, level: int
) -> tuple[str, Amounts]:
    match body:
        case c.CreateVm():
            return body.vm.owner, _new_vm_usage(state, body.vm, body.volumes)
        case c.ImportVm():
            images = 0 if body.image.key in state.images or not body.vm.image else 1
            added = replace(_new_vm_usage(state, body.vm, body.volumes), images=images)
            replaced = restores.replaced_vm(state, body)
            return body.vm.owner, added if replaced is None else _restore_usage(
                state, replaced, body, images, level
            )
        case c.ChangeVm() if body.uuid in state.vms and body.tenant is not UNSET:
            return body.tenant, _transfer_usage(state, state.vms[body.uuid], body, level)
        case c.ChangeVm() if (vm := state.vms.get(body.uuid)) is not None:
            disk = max(0, _ceil_mib(body.disk_bytes) - _ceil_mib(vm.disk_bytes))
            old_size, new_size = (
                _vm_resources(vm, level),
                _vm_resources(replace(vm, spec=body.spec), level),
            )
            return vm.owner, Amounts(
                vcpus=new_size.vcpus - old_size.vcpus,
                memory_mib=new_size.memory_mib - old_size.memory_mib,
                disk_mib=disk + _added_volume_mib(state, body.spec.disks, body.volumes),
            )
        case RebuildVm() if (vm := state.vms.get(body.uuid)) is not None:
            return vm.owner, Amounts(disk_mib=_ceil_mib(vm.disk_bytes))
        case c.RevertVm() if level >= TAKEN_LEVEL and body.uuid in state.vms:
            vm = state.vms[body.uuid]
            old_size, new_size = taken(vm), taken(vm, revert_to=body.snapshot)
            return vm.owner, Amounts(
                vcpus=new_size.vcpus - old_size.vcpus,
                memory_mib=new_size.memory_mib - old_size.memory_mib,
            )
        case UndeleteVm() if (deleted := state.deleted_vms.get(body.uuid)) is not None:
            vm = replace(deleted.vm, spec=replace(deleted.vm.spec, disks=body.disks))
            return vm.owner, replace(_new_vm_usage(state, vm, ()), disk_mib=_replica_mib(state, vm))
        case c.CreateVolume():
            return body.volume.owner, Amounts(disk_mib=body.volume.size_mib)
        case c.ChangeVolume() if (volume := state.volumes.get(body.name)) is not None:
            return volume.owner, Amounts(disk_mib=body.size_mib - volume.size_mib)
        case c.PutImage():
            old = state.images.get(body.image.key)
            moved = old is not None and body.image.tenant not in {UNSET, old.owner}
            return body.image.owner, Amounts(images=1) if old is None or moved else _ZERO_USAGE
        case _:
            return DEFAULT, _ZERO_USAGE


_ZERO_USAGE = Amounts()


def _vm_resources(vm: VmRecord, level: int) -> Taken:
    # No quota refuses the cancellation of a live restore, so the replaced VM keeps counting.
    if level >= OWNERSHIP_LEVEL and (earlier := replaced_record(vm)):
        size, spec = taken(vm), earlier.spec
        return Taken(max(size.vcpus, spec.vcpus), max(size.memory_mib, spec.memory_mib))
    return taken(vm) if level >= TAKEN_LEVEL else Taken(vm.spec.vcpus, vm.spec.memory_mib)


def _new_vm_usage(
    state: ClusterState, vm: VmRecord, new_volumes: Iterable[VolumeRecord]
) -> Amounts:
    return Amounts(
        vms=1,
        vcpus=vm.spec.vcpus,
        memory_mib=vm.spec.memory_mib,
        disk_mib=_ceil_mib(vm.disk_bytes) + _added_volume_mib(state, vm.spec.disks, new_volumes),
    )


def _restore_usage(
    state: ClusterState, old: VmRecord, body: c.ImportVm, images: int, level: int
) -> Amounts:
    """Return the usage that a restored VM adds, compared with the VM that it replaces."""
    new, old_size = body.vm, _vm_resources(old, level)
    existing = (state.volumes.get(volume.name) for volume in body.volumes)
    freed_mib = sum(volume.size_mib for volume in existing if volume is not None) + _ceil_mib(
        old.disk_bytes
    )
    return Amounts(
        vcpus=new.spec.vcpus - old_size.vcpus,
        memory_mib=new.spec.memory_mib - old_size.memory_mib,
        disk_mib=_ceil_mib(new.disk_bytes)
        + sum(volume.size_mib for volume in body.volumes)
        - freed_mib,
        images=images,
    )


def _transfer_usage(state: ClusterState, vm: VmRecord, body: c.ChangeVm, level: int) -> Amounts:
    """Return the usage that a VM adds to its new tenant, or zero if the tenant is unchanged."""
    if body.tenant == vm.owner:
        return _ZERO_USAGE
    changed = replace(vm, spec=body.spec, cdrom_sha256=body.cdrom_sha256 or UNSET)
    changed = replace(changed, drivers_sha256=body.drivers_after(vm))
    size = _vm_resources(changed, level)
    sizes = {volume.name: volume.size_mib for volume in body.volumes}
    for disk in body.spec.disks:
        existing = state.volumes.get(disk.volume)
        current_mib = sizes.get(disk.volume, 0) if existing is None else existing.size_mib
        sizes[disk.volume] = max(disk.size_mib, current_mib)
    return Amounts(
        vms=1,
        vcpus=size.vcpus,
        memory_mib=size.memory_mib,
        disk_mib=_ceil_mib(max(body.disk_bytes, vm.disk_bytes)) + sum(sizes.values()),
        images=len(transferred_images(state, changed)),
    )


def _added_volume_mib(
    state: ClusterState, disks: Iterable[DiskSpec], new_volumes: Iterable[VolumeRecord]
) -> int:
    """Return the MiB of the new volumes plus the growth of existing volumes."""
    grown = 0
    for disk in disks:
        volume = state.volumes.get(disk.volume)
        if volume is not None:
            grown += max(0, disk.size_mib - volume.size_mib)
    return grown + sum(volume.size_mib for volume in new_volumes)


def _ceil_mib(size_bytes: int) -> int:
    return -(-size_bytes // MIB)
