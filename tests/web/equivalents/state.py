"""Describes a cluster's state without the IDs, times and addresses that differ between clusters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec

from blixard.client import Client
from blixard.model.vm import Vm
from tests.support.storage.orphans import ORPHAN_UUID

State = dict[str, Any]
"""The resources by keys such as ``vm/web1``."""

_GENERATED = frozenset({"uuid", "id", "revision", "mac", "address", "message", "since_ms"})


def _plain(value: object) -> Any:
    """Return a value as JSON would hold it, without generated values and points in time."""

    def keep(pairs: Mapping[str, Any]) -> dict[str, Any]:
        return {
            key: walk(item)
            for key, item in pairs.items()
            if key not in _GENERATED and not key.endswith("_at_ms")
        }

    def walk(item: Any) -> Any:
        if isinstance(item, dict):
            return keep(item)
        return [walk(each) for each in item] if isinstance(item, list | tuple) else item

    return walk(msgspec.to_builtins(value))


def describe_vm(vm: Vm) -> dict[str, Any]:
    """Return a VM's settings, place and state."""
    return {
        **_plain(vm.spec),
        **_plain({"node": vm.node, "home": vm.home, "tenant": vm.tenant, "power": vm.power}),
        "state": vm.status.state.value,
        "reboot_required": vm.status.reboot_required,
        "has_user_data": bool(vm.user_data_sha256),
        "snapshots": {snapshot.name: _plain(snapshot) for snapshot in vm.snapshots},
        "reverting_to": vm.reverting_to,
    }


def _power_calls(file: Path) -> list[str]:
    """The calls tell a shutdown from a power-off. How often a call was repeated does not matter."""
    return [call for call, _ in groupby(file.read_text().split())] if file.exists() else []


def read_state(client: Client, calls: Path) -> State:
    """Return everything that a dialog can change. `calls` is the directory of `faults.install`."""
    state: State = {
        f"vm/{vm.spec.name}": describe_vm(vm) | {"calls": _power_calls(calls / vm.uuid)}
        for vm in client.list_vms()
    }
    state |= {f"volume/{volume.name}": _plain(volume) for volume in client.volumes()}
    state |= {f"image/{image.name}": _plain(image) for image in client.images()}
    state |= {
        f"transfer/{transfer.image}": {"node": transfer.node, "phase": transfer.phase.value}
        for transfer in client.image_transfers().transfers
        if transfer.phase.value != "done"
    }
    state |= {
        f"node/{node.name}": {"state": node.state.value, "reason": node.reason, "vms": node.vms}
        for node in client.nodes().nodes
    }
    state |= {
        f"old_disk/{disk.name}": {"node": disk.node, "state": disk.state.value}
        for disk in client.old_disks()
    }
    for unused in client.unused_data(pool="default").entries:
        if unused.uuid.startswith(ORPHAN_UUID[:-1]):  # Other UUIDs differ between the clusters.
            state[f"orphan/{unused.uuid}"] = {"kind": unused.kind.value}
    for store in client.vm_backup_stores().stores:
        state[f"store/{store.name}"] = {"initialized": bool(store.id)}
    for backup in client.vm_backups(store="nas"):
        entry = state.setdefault(f"backups/{backup.name}", {"incremental": []})
        entry["incremental"].append(backup.incremental)
    for schedule in client.backup_schedules():
        state[f"schedule/{schedule.spec.name}"] = _plain(schedule.spec) | {
            "tenant": schedule.tenant
        }
    state |= {copy.spec.name: _plain(copy.spec) for copy in client.offsite_copies()}
    for token in client.tokens():
        lifetime = token.expires_at_ms and token.expires_at_ms - token.created_at_ms
        state[f"token/{token.name}"] = _plain(token) | {"days": round(lifetime / 86_400_000)}
    state |= {
        f"quota/{quota.tenant}": _plain(quota.limits) for quota in client.quotas() if quota.own
    }
    state |= {f"pool/{pool.spec.name}": _plain(pool.spec) for pool in client.pools()}
    state |= {f"network/{network.spec.name}": _plain(network.spec) for network in client.networks()}
    for group in client.security_groups():
        # Not `_plain`, which takes a rule's address for a generated value.
        spec = msgspec.json.decode(msgspec.json.encode(group.spec))
        state[f"security-group/{group.spec.name}"] = spec | {"tenant": group.tenant}
    for device_class in client.device_classes():
        spec = msgspec.json.decode(msgspec.json.encode(device_class.spec))
        state[f"device-class/{device_class.spec.name}"] = spec
    for target in client.notification_targets():
        state[f"notification-target/{target.spec.name}"] = _plain(target.spec)
    state["sessions"] = {"roles": sorted(session.role.value for session in client.sessions())}
    state |= {f"policy/{policy.name}": {"text": policy.text} for policy in client.policies()}
    state["image_rules"] = _plain(client.image_rules())
    state["placement_rules"] = _plain(client.placement_rules().rules)
    state["retention"] = {"seconds": client.vm_retention().seconds}
    state |= {f"deleted/{vm.name}": {"state": vm.state.value} for vm in client.deleted_vms()}
    state["maintenance"] = {"locked": False}
    if lock := client.maintenance_lock().lock:
        state["maintenance"] = {"locked": True, "nodes": list(lock.nodes), "reason": lock.reason}
    state["recovery"] = {"paused": client.restore_pause() is not None}
    ha = client.ha_status()
    state["ha"] = {"armed": ha.armed, "awaited": sum(node.is_awaited for node in ha.nodes)}
    state["operations"] = Counter(
        f"{operation.kind.value} {operation.name} {operation.state.value}"
        for operation in client.operations()
    )
    return state


def matches(actual: Any, expected: Any) -> bool:
    """Return whether `actual` has all that `expected` names. None stands for an absent key."""
    if isinstance(expected, dict) and expected:
        return isinstance(actual, dict) and all(
            matches(actual.get(key), value) for key, value in expected.items()
        )
    return bool(actual == expected)
