"""Derives the description that each piece of a node's data should have."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeVar

from msgspec import UNSET
from msgspec.structs import fields, replace

from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.replicated.descriptions import (
    DataKind,
    DataRef,
    Description,
    SharedRecords,
)
from blixard.model.replicated.members import MemberRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeRecord, VolumeReport
from blixard.state.activities.traits import awaits_rebuilt_root
from blixard.state.cluster import ClusterState

T = TypeVar("T")

VOLATILE_VM_FIELDS = frozenset(
    {
        *("power", "power_generation", "stop_force", "stop_timeout_seconds", "action", "revert"),
        *("revision", "report", "since_ms", "live_change", "awaited_addresses", "unexamined"),
        *("standbys", "recovery", "recent_backups", "root_disk_created", "crash"),
        *("armed_epoch", "failover_ages_ms", "handover", "failover_attempt", "ceph_clients"),
        *("deleting", "retention_seconds", "live_copy", "captures", "diverged_replicas"),
        "shutdown_overdue",
    }
)
"""The fields of `VmRecord` that `has_same_records` ignores."""
_VOLATILE_DEFAULTS = {f.name: f.default for f in fields(VmRecord) if f.name in VOLATILE_VM_FIELDS}


def vm_refs(vm: VmRecord) -> list[DataRef]:
    """Return a VM's files in the data directory, and its root disk if that is in a pool."""
    return [DataRef(DataKind.VM, vm.uuid, pool) for pool in sorted({"", vm.location.pool})]


def volume_refs(volume: VolumeRecord) -> list[DataRef]:
    """Return where a volume is described: in the data directory, and in its pool."""
    pools = sorted({"", volume.location.pool})
    return [DataRef(DataKind.VOLUME, volume.uuid, pool) for pool in pools]


def volumes_of(state: ClusterState, vm: VmRecord) -> tuple[VolumeRecord, ...]:
    """Return the volumes that the guest may have open."""
    names = (*(disk.volume for disk in vm.spec.disks), *(vm.detaching or ()))
    return tuple(state.volumes[name] for name in names if name in state.volumes)


def describe(
    state: ClusterState, node: str, position: DataVersion, ref: DataRef, volume_name: str = ""
) -> Description | None:
    """Return the description of data; None unless the state assigns that data to the node.

    :param volume_name: needed for a volume, because the state has no index of volume UUIDs.
    """
    empty, vm = Description(state.cluster_id, node, position), state.vms.get(ref.key)
    empty = replace(empty, backup_transfers=state.backup_transfers.get(ref.key, ()))
    if ref.kind is DataKind.NODE:
        return replace(empty, shared=shared_records(state))
    if ref.kind is DataKind.VOLUME:
        volume = state.volumes.get(volume_name)
        if volume and volume.node == node and ref in volume_refs(volume):
            return replace(empty, volumes=(volume,))
    elif ref.kind is DataKind.OLD_DISK:
        if (old_disk := state.old_disks.get(ref.key)) and old_disk.node == node:
            return _with_vm(replace(empty, old_disk=old_disk), state, state.vms.get(old_disk.vm))
    elif ref.kind is DataKind.REPLICA:
        if vm and vm.standby_on(node):
            return _with_vm(empty, state, vm)
    elif deleted := state.deleted_vms.get(ref.key):
        if deleted.vm.node == node and ref in vm_refs(deleted.vm):
            return replace(empty, deleted=replace(deleted, vm=_without_plaintext(deleted.vm)))
    elif vm and vm.node == node and ref in vm_refs(vm):
        return _with_vm(empty, state, vm)
    return None


def has_same_content(first: Description, second: Description) -> bool:
    """Like `has_same_records`, but also compare the desired power, for which no step waits."""
    if first.vm and second.vm and first.vm.power is not second.vm.power and not second.vm.deleting:
        return False
    return has_same_records(first, second)


def has_same_records(first: Description, second: Description) -> bool:
    """Return whether two descriptions differ only in their versions and in volatile fields."""
    return _content(first) == _content(second)


def shared_tables(state: ClusterState) -> tuple[object, ...]:
    """Return the inputs of `shared_records`, for a comparison by identity."""
    return tuple(getattr(state, name) for name in SharedRecords.__struct_fields__)


def shared_records(state: ClusterState) -> SharedRecords:
    """Return the content of a node's own description."""
    return SharedRecords(
        pools=tuple(replace(pool, reports={}, verified=()) for pool in _by_key(state.pools)),
        networks=_by_key(state.networks),
        last_network_number=state.last_network_number,
        security_groups=_by_key(state.security_groups),
        platforms=_by_key(state.platforms),
        device_classes=_by_key(state.device_classes),
        images=tuple(replace(image, witnesses=UNSET) for image in _by_key(state.images)),
        policies=_by_key(state.policies),
        quotas=_by_key(state.quotas),
        vm_retention_seconds=state.vm_retention_seconds,
        nodes=tuple(sorted(state.nodes)),
        members=tuple(
            MemberRecord(each.name, each.id, each.role) for each in _by_key(state.members)
        ),
        removed_members=tuple(sorted(state.removed_members)),
    )


def _by_key(table: Mapping[Any, T]) -> tuple[T, ...]:
    return tuple(table[key] for key in sorted(table))


def _with_vm(description: Description, state: ClusterState, vm: VmRecord | None) -> Description:
    if vm is None:
        return description
    return replace(
        description,
        vm=_without_plaintext(vm),
        volumes=volumes_of(state, vm),
        migration=state.operations.get(vm.moving or ""),
    )


def _without_plaintext(vm: VmRecord) -> VmRecord:
    """Remove user-data from a log of version 0.1.0, which the node has yet to encrypt."""
    return replace(vm, spec=replace(vm.spec, user_data="")) if vm.spec.user_data else vm


def _content(description: Description) -> object:
    vm, deleted, old_disk = description.vm, description.deleted, description.old_disk
    lasting = replace(
        description,
        version=UNVERSIONED,
        migration=None,
        vm=vm and replace(vm, **_VOLATILE_DEFAULTS),
        volumes=tuple(
            replace(volume, revision=0, report=VolumeReport(), deleting=False)
            for volume in description.volumes
        ),
        deleted=deleted
        and replace(deleted, vm=replace(deleted.vm, **_VOLATILE_DEFAULTS), purging=False),
        old_disk=old_disk and replace(old_disk, deleting=False, data_lost=UNSET),
    )
    # The progress of these activities is volatile, but their end makes the disks complete.
    return lasting, vm and (vm.recovering, bool(vm.live_copy), awaits_rebuilt_root(vm))
