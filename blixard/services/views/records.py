"""Converts state records to API objects, and to the YAML texts used for diffs."""

from __future__ import annotations

import time
from collections.abc import Iterator
from enum import Enum
from functools import cache, lru_cache
from typing import Any

import msgspec
from msgspec.structs import replace

from blixard.model.cluster import Node, Token
from blixard.model.image import Image
from blixard.model.placement import GROUPS, PlacementSpec
from blixard.model.replicated.records import ImageRecord, NodeRecord, TokenRecord, VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.standby import Protect
from blixard.model.tenant import DEFAULT
from blixard.model.vm import Power, Vm, VmSnapshot, VmSpec, VmState, VmStatus
from blixard.model.vm_fields import BY_NAME, SETTINGS, FieldType, differing
from blixard.model.volume import Volume, VolumeRecord, VolumeState
from blixard.scheduler.migration import clone_placement
from blixard.scheduler.placement.filters import placement_violation
from blixard.scheduler.vm.update import DeclaredVm
from blixard.services.base.revisions import image_revision
from blixard.services.base.yaml_text import dump
from blixard.services.views import pending_changes
from blixard.services.views.ha import vm_ha
from blixard.services.views.replication import replication_status
from blixard.state.backup.coverage import backup_coverage
from blixard.state.cluster import ClusterState
from blixard.state.ha.host_failures import is_unstable
from blixard.state.images.sources import replica_nodes_of, source_nodes_of
from blixard.state.liveness import unreachable_reason, unreachable_since
from blixard.state.migration.drain import node_state
from blixard.state.network.usage import working_networks_on
from blixard.state.nodes.health import host_faults
from blixard.state.placement.capacity import node_capacity
from blixard.state.placement.cordons import drain_shutdown_message
from blixard.state.pools import disks as pools
from blixard.state.replication import split_brains
from blixard.state.vm import crashes, detached_volumes, disk_damage, lost_disks, volume_moves
from blixard.state.vm.firmware_state import (
    lost_firmware,
)
from blixard.state.vm.live_copy import describe_live_copy
from blixard.state.vm.rollbacks import rolled_back_disks

_EMPTY = VmSpec()
_SHOWN_IF_EMPTY = frozenset(
    {
        *("description", "image", "vcpus", "memory_mib", "disk_mib", "hostname", "user_data"),
        *("network_config", "firmware", "graphics", "max_vcpus", "max_memory_mib", "cdrom"),
        *("autostart", "autostart_order", "autostart_delay_seconds"),
    }
)
_OMITTED_VALUES = {
    field.name: field.empty for field in SETTINGS if field.name not in _SHOWN_IF_EMPTY
}
"""Maps field names to default values. The YAML omits a listed field that has its default."""
_POWER_NAMES = {Power.RUNNING: "started", Power.STOPPED: "stopped", Power.PAUSED: "paused"}


def status(record: VmRecord, state: ClusterState) -> VmStatus:
    """Return a VM's status. The state is UNKNOWN while the VM's node is unreachable."""
    report, now_ms = record.report, time.time_ns() // 1_000_000
    split_brain = split_brains.describe(state, record.uuid)
    messages = (
        _migration_message(record, state),
        clone_placement.waiting_message(state, record),
        drain_shutdown_message(state, record),
        report.message,
        describe_live_copy(record),
        crashes.describe(state, record),
        *_pool_messages(record, state),
        detached_volumes.describe(state, record),
        split_brain,
    )
    lost = lost_disks.lost_disks(record)
    reported = VmStatus(
        state=record.state,
        message="; ".join(filter(None, (*messages, placement_violation(state, record)))),
        addresses=report.addresses,
        since_ms=record.since_ms,
        reboot_required=record.reboot_required,
        agent_connected=report.agent_connected is True,
        vcpus=0 if report.vcpus is msgspec.UNSET else report.vcpus,
        memory_mib=0 if report.memory_mib is msgspec.UNSET else report.memory_mib,
        machine=report.machine or "",
        crash_restarts=record.crash.restarts if record.crash else 0,
        streaming=report.streaming is True,
        pool=record.location.pool,
        pending_changes=pending_changes.all_changes(record, state),
        protection=replication_status(record, state, now_ms),
        ha=vm_ha(record, state, now_ms),
        disk_damage=disk_damage.describe_damage(disk_damage.known_damage(record)),
        root_disk_lost="" in lost,
        lost_volumes=tuple(filter(None, lost)),
        lost_firmware_state=tuple(map(str, lost_firmware(record))),
        backup=backup_coverage(state, record),
        live_copy=record.live_copy.status if record.live_copy else None,
        devices=record.held_devices,
        unexamined=record.unexamined is True,
        rolled_back=bool(rolled_back_disks(record)),
    )
    if not (outage := unreachable_reason(state, record.node)):
        return reported
    last_report = f"the VM was {reported.state.value}" + (
        f" ({reported.message})" if reported.message else ""
    )
    return replace(
        reported,
        state=reported.state if record.deleting else VmState.UNKNOWN,
        message=f"{outage}; at the last report, {last_report}",
        since_ms=unreachable_since(state, record.node),
    )


def count_running(state: ClusterState) -> int:
    """Count the visible VMs whose `status` has the state RUNNING."""
    unreachable = {name for name in state.nodes if unreachable_since(state, name)}
    return sum(
        count
        for group, count in state.visible_vm_counts().items()
        if group.state is VmState.RUNNING and group.node not in unreachable
    )


def _migration_message(record: VmRecord, state: ClusterState) -> str:
    """Describe the migration in progress for a VM; return '' if there is none."""
    operation = None if record.moving is msgspec.UNSET else state.operations.get(record.moving)
    return (
        ""
        if operation is None
        else f"migrating from {operation.source} to {operation.target} (operation {operation.id})"
    )


def deleted_vm(uuid: str, name: str) -> Vm:
    """Return a placeholder for a VM that was deleted between a change and its reply."""
    message = "the VM has since been deleted: only its name and UUID are known"
    return Vm(
        uuid=uuid, spec=VmSpec(name=name), status=VmStatus(state=VmState.DELETING, message=message)
    )


def _pool_messages(record: VmRecord, state: ClusterState) -> Iterator[str]:
    """Yield the problems of the VM's pools, and the state of its disk moves."""
    if not state.pools:
        return
    if (problem := pools.node_blocker(state, record, record.node)) not in record.report.message:
        yield problem
    yield from (move.message for move in pending_changes.disk_moves(record, state))


def vm(record: VmRecord, state: ClusterState) -> Vm:
    """Return the API view of a VM, without its secrets."""
    return Vm(
        uuid=record.uuid,
        spec=replace(record.spec, user_data=""),
        status=status(record, state),
        node=record.node,
        power=record.power,
        image=record.image,
        image_sha256=record.image_sha256 if record.image else "",
        user_data_sha256=record.user_data_fingerprint,
        revision=record.revision,
        created_at_ms=record.created_at_ms,
        snapshots=tuple(
            snapshot(record, snapshot_record) for snapshot_record in record.kept_snapshots
        ),
        reverting_to="" if record.reverting_to is None else record.reverting_to.snapshot,
        tenant=record.owner,
        platform=record.platform or 0,
        home=record.home or "",
        drill=record.drill.operation if record.drill else "",
        was_undeleted=record.was_undeleted is True,
    )


def snapshot(vm_record: VmRecord, record: SnapshotRecord) -> VmSnapshot:
    """Return the API view of a snapshot. The disk size is rounded up to MiB, as in the spec."""
    scope = vm_record.snapshot_scope(record.name)
    return VmSnapshot(
        name=record.name,
        description=record.description,
        state=record.state,
        created_at_ms=record.created_at_ms,
        memory=record.memory,
        power=record.power,
        disk_mib=-(-record.disk_bytes // (1024 * 1024)),
        code="" if record.code is None else record.code.value,
        message=record.message,
        disk_only=scope.disk_only,
        later_volumes=scope.later_volumes,
    )


def vm_yaml(declared: DeclaredVm | None) -> str:
    """Return a VM's declared state as YAML, in a fixed field order; '' if there is no VM."""
    if declared is None:
        return ""
    spec, power, fingerprint, tenant, home = declared
    entries = _empty_entries().copy()
    for field in differing(_EMPTY, spec):
        entries[field.name] = _spec_entry(field.name, getattr(spec, field.name))
    if fingerprint:
        entries["user_data"] = _yaml_entry("user_data", f"hmac-sha256:{fingerprint}")
    if tenant:
        entries["tenant"] = _yaml_entry("tenant", tenant)
    if home:
        entries["node"] = _yaml_entry("node", home)
    return _yaml_entry("state", _POWER_NAMES[power]) + "".join(entries.values())


@cache
def _empty_entries() -> dict[str, str]:
    """Return the YAML entries of an empty spec. Most fields of a VM reuse these cached entries."""
    return {name: _spec_entry(name, getattr(_EMPTY, name)) for name in BY_NAME}


def _spec_entry(name: str, value: Any) -> str:
    """Return a field's YAML entry, or '' if the field is omitted. User-data is never shown."""
    if name == "user_data":
        value = ""
    elif name == "labels":
        value = tuple(sorted(value.items()))
    elif name == "placement":
        value = _placement_pairs(value)
    elif BY_NAME[name].type is FieldType.NAME_LIST:
        return dump({name: list(value)}) if value else ""
    elif name == "protect":
        return _yaml_entry(name, value) if value.copies else ""
    elif name in _OMITTED_VALUES and value == _OMITTED_VALUES[name]:
        return ""
    return _yaml_entry(name, value)


def _placement_pairs(placement: PlacementSpec) -> tuple[tuple[str, tuple[Any, ...]], ...]:
    """Return the non-empty placement rules as hashable pairs."""
    labels = tuple(sorted(placement.node_labels.items()))
    fields = (*((name, getattr(placement, name)) for name in GROUPS), ("node_labels", labels))
    return tuple((name, value) for name, value in fields if value)


@lru_cache(maxsize=4096)  # these texts are made for every ApplyVm, and most entries are alike
def _yaml_entry(name: str, value: Any) -> str:
    """Return one YAML entry. Pass a mapping as pairs, because arguments must be hashable."""
    match value:
        case Enum():
            value = value.value
        case Protect():
            value = msgspec.structs.asdict(value)
        case tuple() if name == "nics":
            value = [
                {"network": nic.network, "mac": nic.mac}
                | ({"address": nic.address} if nic.address else {})
                | ({"static_addresses": list(nic.static_addresses)} if nic.static_addresses else {})
                | ({"gateways": list(nic.gateways)} if nic.gateways else {})
                | ({"forwards": msgspec.to_builtins(list(nic.forwards))} if nic.forwards else {})
                for nic in value
            ]
        case tuple() if name == "disks":
            value = msgspec.to_builtins(list(value))
        case tuple() if name == "placement":
            value = {
                rule: dict(values) if rule == "node_labels" else list(values)
                for rule, values in value
            }
        case tuple():
            value = dict(value)
    return dump({name: value})


def _count_image_users(record: ImageRecord, state: ClusterState) -> int:
    """Count the VMs that prevent deleting an image.

    If another image has the same content, the VMs that use only the other image are not counted.
    """
    retained = (deleted.vm for deleted in state.deleted_vms.values() if not deleted.purging)
    users = [
        *state.vms_using_image(record.sha256),
        *(vm for vm in retained if any(sha256 == record.sha256 for _, sha256 in vm.images)),
    ]
    if users and sum(other.sha256 == record.sha256 for other in state.images.values()) > 1:
        named = (f"{record.name}:{record.version}", record.sha256)
        return sum(named in user.images for user in users)
    return len(users)


def image(record: ImageRecord, state: ClusterState, *, used_by: int | None = None) -> Image:
    """Return the API view of an image, with the number of VMs that use it.

    :param used_by: that number, if the caller knows it. Otherwise all VMs are scanned.
    """
    replica_nodes = replica_nodes_of(state, record.sha256)
    damaged_on = replica_nodes - source_nodes_of(state, record.sha256)
    return Image(
        name=record.name,
        version=record.version,
        sha256=record.sha256,
        format=record.format,
        size_bytes=record.size_bytes,
        virtual_size_bytes=record.virtual_size_bytes,
        metadata=record.metadata,
        holders=tuple(sorted({*record.holders, *replica_nodes})),
        created_at_ms=record.created_at_ms,
        used_by=_count_image_users(record, state) if used_by is None else used_by,
        damaged_on=tuple(sorted({*record.damaged_on, *damaged_on})),
        tenant=record.owner,
        placing=record.placed,
        source=record.source or None,
        revision=image_revision(record.placed),
        is_iso=bool(record.is_iso),
    )


def image_yaml(record: ImageRecord) -> str:
    """Return an image's declared state as YAML. Tenant and placement are omitted if default."""
    tenant = {} if record.owner == DEFAULT else {"tenant": record.owner}
    placed = msgspec.structs.asdict(record.placed)
    return dump(
        {
            "name": record.name,
            "version": record.version,
            "sha256": record.sha256,
            "size_bytes": record.size_bytes,
            **({"iso": True} if record.is_iso else {}),
            "metadata": dict(sorted(record.metadata.items())),
            **tenant,
            **{key: value for key, value in placed.items() if value},
        }
    )


def volume(record: VolumeRecord, attached_vm: VmRecord | None) -> Volume:
    """Return the API view of a volume. `attached_vm` is the VM to which it is attached."""
    damage = (
        "" if attached_vm is None else disk_damage.describe_volume_damage(attached_vm, record.name)
    )
    move = pools.describe_move(pools.volume_disk(record))
    return Volume(
        name=record.name,
        uuid=record.uuid,
        node=record.node,
        size_mib=record.size_mib,
        seen_mib=record.report.size_mib,
        state=VolumeState.FAILED if damage else record.state,
        message="; ".join(
            filter(None, (damage, record.report.message, move, volume_moves.describe(record)))
        ),
        attached_to="" if attached_vm is None else attached_vm.name,
        revision=record.revision,
        created_at_ms=record.created_at_ms,
        tenant=record.owner,
        pool=record.pool or "",
        current_pool=record.location.pool,
        move_error=record.move.error
        if record.move
        else pools.move_error(pools.volume_disk(record)),
        target_node=record.move.target if record.move else "",
        deletion_protection=record.deletion_protection is True,
        lost=lost_disks.is_volume_lost(record, attached_vm),
    )


def volume_yaml(record: VolumeRecord | None, *, with_node: bool = False) -> str:
    """Return a volume's declared state as YAML; '' if there is no volume."""
    if record is None:
        return ""
    pool = {"pool": record.pool} if record.pool else {}
    protection = {"deletion_protection": True} if record.deletion_protection else {}
    place = {"node": record.node} if with_node else {}
    return dump({"name": record.name, "size_mib": record.size_mib, **place, **pool, **protection})


def node(record: NodeRecord, state: ClusterState, *, vms: int | None = None) -> Node:
    """Return the API view of a node, with its VM count and cordon state.

    :param vms: the VM count, if the caller knows it. Otherwise the node's VMs are scanned.
    """
    cordon = state.cordons.get(record.name)
    return Node(
        name=record.name,
        version=record.version,
        cpus=record.cpus,
        memory_mib=record.memory_mib,
        accelerator=record.accelerator,
        hypervisor=record.hypervisor,
        address=record.address,
        labels=record.labels,
        vms=len(state.vms_on(record.name)) if vms is None else vms,
        networks=working_networks_on(state, record),
        state=node_state(state, record.name),
        reason="" if cordon is None else cordon.reason,
        admitted_vms=() if cordon is None else cordon.admitted_vms or (),
        load=node_capacity(state, record.name),
        silent_since_ms=unreachable_since(state, record.name),
        faults=tuple(fault.reason for fault in host_faults(state, record.name)),
        unstable=is_unstable(state, record.name),
    )


def token(record: TokenRecord) -> Token:
    """Return the API view of a token, without the hash of its secret."""
    return Token(
        id=record.id,
        name=record.name,
        role=record.role,
        created_at_ms=record.created_at_ms,
        expires_at_ms=record.expires_at_ms,
        revoked=record.revoked,
        tenants=() if record.tenants is msgspec.UNSET else record.tenants,
        delegated=record.delegated is True,
    )
