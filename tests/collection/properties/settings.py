"""Reads everything that a task can set from the replicated state, without the collection's code."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any

import msgspec

from blixard.model.replicated.bmc import password_of
from blixard.model.replicated.notifications import secrets_of
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState

Snapshot = dict[str, Any]
"""Values by keys such as ``vm/web:protect.copies``. Empty values are left out."""


def snapshot(state: ClusterState, secrets: SecretBox) -> Snapshot:
    found: Snapshot = {}

    def add(prefix: str, values: dict[str, Any]) -> None:
        for name, value in values.items():
            if isinstance(value, dict):
                add(f"{prefix}{name}.", value)
            elif value:
                found[prefix + name] = value

    for resource, *parts in _resources(state, secrets):
        for part in parts:
            add(f"{resource}:", msgspec.to_builtins(part))
    return found


def changes(before: Snapshot, after: Snapshot) -> Snapshot:
    """Return the new value of each key that differs."""
    keys = sorted(before.keys() | after.keys())
    return {key: after.get(key) for key in keys if before.get(key) != after.get(key)}


def _fields(record: object, names: str) -> dict[str, Any]:
    renamed = {"owner": "tenant"}
    return {renamed.get(name, name): getattr(record, name) or None for name in names.split()}


def _resources(state: ClusterState, secrets: SecretBox) -> Iterator[tuple[Any, ...]]:
    """Yield the key of each resource, followed by structs and dictionaries with its values."""
    yield "cluster/", {"placement": state.placement_rules, "images": state.image_rules}
    yield "vm_retention/", {"keep": state.vm_retention_seconds}
    yield from _storage_and_networks(state)
    yield from _access(state, secrets)
    yield from _activity(state)
    for vm in state.vms.values():
        yield f"vm/{vm.name}", vm.spec, _fields(vm, "owner home power"), _user_data(vm, secrets)
        yield f"location/{vm.name}", _fields(vm, "node")
        for taken in vm.snapshots or ():
            yield f"vm_snapshot/{vm.name}@{taken.name}", _fields(taken, "name description")


def _user_data(vm: VmRecord, secrets: SecretBox) -> dict[str, str]:
    sealed = vm.sealed_user_data
    return {"user_data": secrets.open(sealed, user_data_of(vm.uuid)) if sealed else ""}


def _storage_and_networks(state: ClusterState) -> Iterator[tuple[Any, ...]]:
    for name, pool in state.pools.items():
        yield f"pool/{name}", pool.spec
    for name, network in state.networks.items():
        yield f"network/{name}", network.spec
    for name, device_class in state.device_classes.items():
        yield f"device_class/{name}", device_class.spec
    for name, group in state.security_groups.items():
        yield f"security_group/{name}", group.spec, _fields(group, "tenant")
    for image in state.images.values():
        yield f"image/{image.name}", image.placed, _fields(image, "owner sha256 format metadata")
    for name, volume in state.volumes.items():
        yield f"volume/{name}", _fields(volume, "owner size_mib pool deletion_protection")
    for name, schedule in state.schedules.items():
        yield f"backup_schedule/{name}", schedule.spec, _fields(schedule, "tenant")
    for name, copy in state.offsite_copies.items():
        yield f"offsite_copy/{name}", copy.spec


def _access(state: ClusterState, secrets: SecretBox) -> Iterator[tuple[Any, ...]]:
    for name, quota in state.quotas.items():
        yield (
            f"quota/{name}",
            quota.limits,
            quota.backup_limits or {},
            quota.extra_limits or {},
            quota.vm_limits or {},
            {"tenant": name},
        )
    for name, policy in state.policies.items():
        yield f"policy/{name}", _fields(policy, "text")
    for token in state.tokens.values():
        if not token.revoked:
            ttl_ms = token.expires_at_ms and token.expires_at_ms - token.created_at_ms
            ttl = {"ttl": round(ttl_ms / 3_600_000)}
            yield f"token/{token.name}", _fields(token, "role tenants delegated"), ttl
    for name, target in state.notifications.targets.items():
        opened = json.loads(secrets.open(target.secrets, secrets_of(name)))
        yield f"notification_target/{name}", target.spec, opened
    for name, bmc in state.bmcs.items():
        password = secrets.open(bmc.password, password_of(name))
        yield f"bmc/{name}", bmc.settings, {"password": password}


def _activity(state: ClusterState) -> Iterator[tuple[Any, ...]]:
    yield "ha/", _fields(state, "ha_disarmed")
    yield "maintenance_lock/", {"owner": state.maintenance_lock and state.maintenance_lock.owner}
    yield "restore_pause/", {"paused": state.restore_pause is not None}
    # The cluster starts off-site runs by itself, at any time.
    requested = (o for o in state.backup_operations.values() if o.kind != "offsite_copy")
    yield "backup/", dict(Counter(f"{o.kind} {o.name}" for o in requested))
    for name, cordon in state.cordons.items():
        yield f"node/{name}", _fields(cordon, "node reason")
    for name, member in state.members.items():
        yield f"member/{name}", _fields(member, "role")
    for deleted in state.deleted_vms.values():
        yield f"deleted_vm/{deleted.vm.name}", _fields(deleted.vm, "name")
