"""Lists a tenant's resources, each with the commands that remove it. Pure.

No command deletes what another tenant uses, or opens a reserved resource to other tenants.
A command that takes a name has ``--if-tenant``, because the name can pass to another tenant.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from blixard.model.governing import TenantResource
from blixard.model.replicated.records import TokenRecord, VmRecord
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.trash import TrashEntry, TrashState, describe_data
from blixard.model.vm_backup import IDS_MAX, VmBackup
from blixard.services.access.delegation import is_visible
from blixard.services.tenants.postponed import Key, postpone, vm_blocker
from blixard.state.access.ownership import BACKUPS
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.vm import retention

_Resources = Iterator[TenantResource]


class Holdings(NamedTuple):
    """The input of the lists: the caller's view of the state, and the backups that `node` reads."""

    state: ClusterState
    tenant: str
    caller_tenants: Sequence[str]
    now_ms: int
    node: str
    backups: Sequence[VmBackup]
    in_use: Mapping[Key, str]
    implied: Container[Key]


def valid_tokens(state: ClusterState, tenant: str, now_ms: int) -> list[TokenRecord]:
    """Return the tokens, client certificates and sessions that name the tenant and still work."""
    return [
        token
        for token in state.tokens.values()
        if tenant in (token.tenants or ())
        and not (token.revoked or 0 < token.expires_at_ms <= now_ms)
    ]


def _resource(kind: str, name: str, detail: str, *commands: str) -> TenantResource:
    return TenantResource(kind, name, detail, tuple(f"blixard {line}" for line in commands))


def _owned(held: Holdings, kind: str, name: str, detail: str, *commands: str) -> TenantResource:
    guarded = (f"{line} --if-tenant {shlex.quote(held.tenant)}" for line in commands)
    return _resource(kind, name, detail, *guarded)


def _tokens(held: Holdings) -> _Resources:
    for token in valid_tokens(held.state, held.tenant, held.now_ms):
        kind = "session" if token.session else "token"
        if (kind, token.id) in held.implied:
            continue
        if token.tenants == (held.tenant,):
            yield _resource(kind, token.name, token.role.value, f"token revoke {token.id}")
        elif is_visible(token, held.caller_tenants):
            yield _resource(kind, token.name, f"{token.role.value}, also for other tenants")


def _schedules(held: Holdings) -> _Resources:
    for name, schedule in held.state.schedules.items():
        if schedule.tenant == held.tenant:
            detail = f"store {schedule.spec.store}"
            yield _owned(held, "schedule", name, detail, f"vm backup schedule delete {name}")


def _operations(held: Holdings) -> _Resources:
    for key, operation in held.state.backup_operations.items():
        if operation.tenant == held.tenant and not operation.ended:
            yield _resource("operation", key, f"{operation.kind} of {operation.name}, in progress")


def _vms(held: Holdings) -> _Resources:
    for vm in held.state.vms.values():
        if vm.owner != held.tenant or vm.drill:
            continue
        detail, commands = f"{vm.state} on {vm.node}", []
        if vm.kept_snapshots:
            detail += f", snapshots: {len(vm.kept_snapshots)}"
        if vm.spec.deletion_protection:
            detail += ", protected against deletion"
            commands.append(f"vm update {vm.name} --no-deletion-protection")
        commands.append(f"vm delete {vm.name} --force")
        if retention.seconds_for(held.state, vm):
            commands.append(_purge(vm))
        yield postpone(_owned(held, "vm", vm.name, detail, *commands), vm_blocker(held.state, vm))


def _on_node(held: Holdings, node: str, resource: TenantResource) -> TenantResource:
    return postpone(resource, unreachable_reason(held.state, node))


def _purge(vm: VmRecord) -> str:
    return f"vm purge {vm.name} --uuid {vm.uuid}"


def _deleted_vms(held: Holdings) -> _Resources:
    for vm in held.state.retained_vms():
        if vm.owner == held.tenant:
            deleted = _owned(held, "deleted_vm", vm.name, f"on {vm.node}", _purge(vm))
            yield _on_node(held, vm.node, deleted)


def _copy_of(held: Holdings, uuid: str, copy: TenantResource) -> TenantResource:
    """Plan no deletion for the copy of a VM that stays or was transferred, and may need it."""
    deleted = held.state.deleted_vms.get(uuid)
    vm = held.state.vms.get(uuid) if deleted is None else deleted.vm
    if vm is None or vm.owner == held.tenant or held.caller_tenants:
        return postpone(copy, held.in_use.get((copy.kind, uuid), ""))
    detail = f"{copy.detail}; the VM is now {vm.name} of tenant {vm.owner}"
    return _resource(copy.kind, copy.name, detail)


def _old_disks(held: Holdings) -> _Resources:
    for key, disk in held.state.old_disks.items():
        if disk.owner == held.tenant and ("old_disk", key) not in held.implied:
            detail, command = f"of {disk.name} on {disk.node}", f"vm old-disk delete {key}"
            copy = _copy_of(held, disk.vm, _resource("old_disk", key, detail, command))
            yield _on_node(held, disk.node, copy)


def trash_resources(held: Holdings, entries: Sequence[TrashEntry]) -> _Resources:
    """List the tenant's trash entries. Data that is in place needs an administrator's decision."""
    for entry in entries:
        detail = f"{describe_data(entry)} on {entry.node}, {entry.state}"
        purge = [f"unused delete {entry.id} --node {entry.node}"]
        commands = purge if entry.state is TrashState.TRASHED else []
        yield _copy_of(held, entry.key, _resource("trash", entry.id, detail, *commands))


def _volumes(held: Holdings) -> _Resources:
    for name, volume in held.state.volumes.items():
        if volume.owner == held.tenant and ("volume", name) not in held.implied:
            detail, commands = format_mib(volume.size_mib), [f"volume delete {name}"]
            if volume.deletion_protection:
                detail += ", protected against deletion"
                commands.insert(0, f"volume update {name} --no-deletion-protection")
            yield _on_node(held, volume.node, _owned(held, "volume", name, detail, *commands))


def _backups(held: Holdings) -> _Resources:
    groups: dict[tuple[str, str, str, str], list[str]] = {}
    for backup in held.backups:
        key = backup.name, backup.uuid, backup.store, backup.cluster_id
        groups.setdefault(key, []).append(backup.id)
    for (name, uuid, store, cluster_id), ids in groups.items():
        detail = f"{len(ids)} in {store}"
        if cluster_id != held.state.cluster_id:
            yield _resource("backups", name, f"{detail}, from cluster {cluster_id}")
            continue
        batches = (ids[at : at + IDS_MAX] for at in range(0, len(ids), IDS_MAX))
        place = ("--store", store, "--node", held.node)
        commands = (f"vm backup delete {shlex.join((name, *batch, *place))}" for batch in batches)
        yield _copy_of(held, uuid, _resource("backups", name, detail, *commands))


def _images(held: Holdings) -> _Resources:
    vms = (*held.state.visible_vms(), *held.state.retained_vms())
    needed = {key for vm in vms if vm.owner != held.tenant for key, _ in vm.images}
    for key, image in held.state.images.items():
        if image.owner != held.tenant:
            continue
        size = format_bytes(image.size_bytes)
        if key in needed:
            yield _resource("image", key, f"{size}, used by another tenant")
        else:
            yield _owned(held, "image", key, size, f"image delete {shlex.quote(key)}")


def _security_groups(held: Holdings) -> _Resources:
    for name, group in held.state.security_groups.items():
        if group.tenant == held.tenant:
            yield _owned(held, "security_group", name, "", f"security-group delete {name}")


def _networks(held: Holdings) -> _Resources:
    for name, network in held.state.networks.items():
        if network.spec.tenant == held.tenant:
            yield _owned(held, "network", name, "reserved", f"network delete {name}")


def _pools(held: Holdings) -> _Resources:
    for name, pool in held.state.pools.items():
        quotas = dict(pool.spec.quotas_mib)
        if pool.spec.tenant == held.tenant:
            yield _owned(held, "pool", name, "reserved", f"pool delete {name}")
        elif (limit := quotas.pop(held.tenant, None)) is not None:
            others = [f"{tenant}={mib}MiB" for tenant, mib in sorted(quotas.items())]
            command = f"pool update {name} {_repeated('--quota', others or [''])}"
            yield _resource("pool_quota", name, format_mib(limit) if limit else "no limit", command)


def _device_classes(held: Holdings) -> _Resources:
    for name, record in held.state.device_classes.items():
        if held.tenant in record.spec.tenants:
            others = [tenant for tenant in record.spec.tenants if tenant != held.tenant]
            action = (
                f"update {name} {_repeated('--tenant', others)}" if others else f"delete {name}"
            )
            yield _resource("device_class", name, "admits the tenant", f"device-class {action}")


def _repeated(option: str, values: Sequence[str]) -> str:
    return " ".join(f"{option} {shlex.quote(value)}" for value in values)


def _policies(held: Holdings) -> _Resources:
    for name, policy in held.state.policies.items():
        if f'"{held.tenant}"' in policy.text:
            yield _resource("policy", name, "mentions the tenant's name")


def _quotas(held: Holdings) -> _Resources:
    if held.tenant in held.state.quotas:
        yield _resource("quota", held.tenant, "", f"quota remove {held.tenant}")


LISTS: Mapping[str, tuple[str, Callable[[Holdings], _Resources]]] = {
    "tokens": ("TokenService/ListTokens", _tokens),
    "schedules": ("BackupScheduleService/ListBackupSchedules", _schedules),
    "backup_operations": ("OperationService/ListOperations", _operations),
    "vms": ("VmService/ListVms", _vms),
    "deleted_vms": ("VmService/ListDeletedVms", _deleted_vms),
    "old_disks": ("NodeService/ListOldDisks", _old_disks),
    "volumes": ("VolumeService/ListVolumes", _volumes),
    BACKUPS: ("VmService/ListVmBackups", _backups),
    "images": ("VmImageService/ListVmImages", _images),
    "security_groups": ("SecurityGroupService/ListSecurityGroups", _security_groups),
    "networks": ("NetworkService/ListNetworks", _networks),
    "pools": ("PoolService/ListPools", _pools),
    "device_classes": ("DeviceService/ListDeviceClasses", _device_classes),
    "policies": ("PolicyService/ListPolicies", _policies),
    "quotas": ("QuotaService/ListTenantQuotas", _quotas),
}
"""For each table whose removal is planned: the method that authorizes its list, and the list."""
