"""Encodes and decodes snapshots of the state. Equal states produce equal bytes.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Any, TypeVar

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace
from rpds import HashTrieMap, HashTrieSet, Queue

from blixard.model.balancing import BalancingRecord
from blixard.model.base import Value
from blixard.model.cpu import Topology
from blixard.model.data_version import UNVERSIONED, DataVersion, HistoryGap
from blixard.model.device import HostDevice
from blixard.model.drill import DrillHistory
from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.image import ImageRules
from blixard.model.maintenance import MaintenanceLock
from blixard.model.network import NetworkRecord
from blixard.model.offsite import OffsiteCopyRecord
from blixard.model.operation import OperationRecord
from blixard.model.placement import CordonRecord, PlacementRules, RoomRecord
from blixard.model.platform import Platform
from blixard.model.pool import PoolRecord
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.bmc import BmcRecord
from blixard.model.replicated.boot_traces import BootTrace
from blixard.model.replicated.catch_up import CatchUpRecord, RecordOrigin
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.devices import DeviceClassRecord
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.health import NodeHealth
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord
from blixard.model.replicated.notifications import Notifications
from blixard.model.replicated.records import (
    ImageRecord,
    LaunchRecord,
    NodeRecord,
    ResultRecord,
    TokenRecord,
    VmRecord,
)
from blixard.model.replicated.stored_spec import (
    stored,
    stored_image,
    stored_placement_rules,
    stored_rules,
)
from blixard.model.restore_pause import RestorePause
from blixard.model.schedule import RunRecord, ScheduleRecord
from blixard.model.security_group import SecurityGroupRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeRecord
from blixard.state.backup import schedules
from blixard.state.cluster import LEVEL_BEFORE_MEMBERS, ClusterState
from blixard.state.tables import vms as vm_table

T = TypeVar("T")

FORMAT = 1
RECORDS_PER_PART = 100


class Snapshot(Value, frozen=True):
    """All tables, sorted by key. Results are in the order in which they were recorded.

    Tables that were added in later Blixard versions are UNSET when empty, so that the encoding of a
    state without them does not change.
    """

    format: int
    cluster_id: str
    result_window_ms: int
    clock_ms: int
    nodes: list[NodeRecord]
    vms: list[VmRecord]
    images: list[ImageRecord]
    tokens: list[TokenRecord]
    results: list[ResultRecord]
    evicted_ms: int | UnsetType = UNSET
    volumes: list[VolumeRecord] | UnsetType = UNSET
    level: int | UnsetType = UNSET
    members: list[MemberRecord] | UnsetType = UNSET
    removed_members: list[int] | UnsetType = UNSET
    enrolments: list[EnrolmentRecord] | UnsetType = UNSET
    policies: list[PolicyRecord] | UnsetType = UNSET
    quotas: list[QuotaRecord] | UnsetType = UNSET
    launches: list[LaunchRecord] | UnsetType = UNSET
    image_rules: ImageRules | UnsetType = UNSET
    age_ms: int | UnsetType = UNSET
    forgotten_age_ms: int | UnsetType = UNSET
    platforms: list[Platform] | UnsetType = UNSET
    operations: list[OperationRecord] | UnsetType = UNSET
    placement_rules: PlacementRules | UnsetType = UNSET
    rooms: list[RoomRecord] | UnsetType = UNSET
    cordons: list[CordonRecord] | UnsetType = UNSET
    wrong_clocks: list[str] | UnsetType = UNSET
    host_shutdowns: list[str] | UnsetType = UNSET
    old_disks: list[OldDiskRecord] | UnsetType = UNSET
    schedules: list[ScheduleRecord] | UnsetType = UNSET
    runs: list[RunRecord] | UnsetType = UNSET
    backup_operations: list[BackupOperationRecord] | UnsetType = UNSET
    drills: list[DrillHistory] | UnsetType = UNSET
    backup_transfers: dict[str, tuple[BackupTransfer, ...]] | UnsetType = UNSET
    leases: list[LeaseRecord] | UnsetType = UNSET
    ha_disarmed: bool | UnsetType = UNSET
    bmcs: list[BmcRecord] | UnsetType = UNSET
    boot_traces: list[BootTrace] | UnsetType = UNSET
    pools: list[PoolRecord] | UnsetType = UNSET
    networks: list[NetworkRecord] | UnsetType = UNSET
    last_network_number: int | UnsetType = UNSET
    security_groups: list[SecurityGroupRecord] | UnsetType = UNSET
    health: dict[str, NodeHealth] | UnsetType = UNSET
    deleted_vms: list[DeletedVmRecord] | UnsetType = UNSET
    vm_retention_seconds: int | UnsetType = UNSET
    notifications: Notifications | UnsetType = UNSET
    offsite_copies: list[OffsiteCopyRecord] | UnsetType = UNSET
    balancing: BalancingRecord | UnsetType = UNSET
    maintenance_lock: MaintenanceLock | UnsetType = UNSET
    restore_pause: RestorePause | UnsetType = UNSET
    restore_unacknowledged_by: tuple[str, ...] | UnsetType = UNSET
    catch_up: CatchUpRecord | UnsetType = UNSET
    record_origins: list[tuple[str, RecordOrigin]] | UnsetType = UNSET
    incarnation: int | UnsetType = UNSET
    history_gaps: tuple[HistoryGap, ...] | UnsetType = UNSET
    backup_position: DataVersion | UnsetType = UNSET
    devices: dict[str, tuple[HostDevice, ...]] | UnsetType = UNSET
    cpu_topologies: dict[str, Topology] | UnsetType = UNSET
    device_classes: dict[str, DeviceClassRecord] | UnsetType = UNSET


_encoder = msgspec.msgpack.Encoder(order="deterministic")
_fields_decoder = msgspec.msgpack.Decoder(dict[str, msgspec.Raw])
_items_decoder = msgspec.msgpack.Decoder(list[msgspec.Raw])
_decoders = {
    field.name: msgspec.msgpack.Decoder(field.type) for field in msgspec.structs.fields(Snapshot)
}
_record_decoders: dict[str, msgspec.msgpack.Decoder[Any]] = {
    "vms": msgspec.msgpack.Decoder(VmRecord),
    "results": msgspec.msgpack.Decoder(ResultRecord),
    "volumes": msgspec.msgpack.Decoder(VolumeRecord),
    "runs": msgspec.msgpack.Decoder(RunRecord),
    "drills": msgspec.msgpack.Decoder(DrillHistory),
    "deleted_vms": msgspec.msgpack.Decoder(DeletedVmRecord),
}
"""Decoders for single records of the tables that can grow large."""


def encode(state: ClusterState) -> bytes:
    """Return the snapshot of a state, encoded as msgpack."""
    return b"".join(encode_parts(state))


def encode_parts(state: ClusterState) -> Iterator[bytes]:
    """Yield the same bytes as `encode`, in lazily encoded pieces.

    The encoder holds the GIL, so encoding 100,000 records in one call would delay Raft heartbeats.
    """
    tables = _tables(state)
    yield _container_header(0x80, 0xDE, len(tables))
    for name, value in tables.items():
        yield _encoder.encode(name)
        yield from _encode_table(name, value)


def _tables(state: ClusterState) -> dict[str, object]:
    """Return the contents of the state's snapshot, by field name."""
    return _set_fields(
        Snapshot(
            format=FORMAT,
            cluster_id=state.cluster_id,
            result_window_ms=state.result_window_ms,
            clock_ms=state.clock_ms,
            nodes=sorted(state.nodes.values(), key=lambda node: node.name),
            vms=sorted(_interruptible_list(state.vms.values()), key=lambda vm: vm.uuid),
            images=[stored_image(state.images[key]) for key in sorted(state.images)],
            tokens=sorted(state.tokens.values(), key=lambda token: token.id),
            results=[state.results[request_id] for request_id in state.result_order],
            evicted_ms=state.evicted_ms,
            volumes=state.volumes_sorted() or UNSET,
            level=UNSET if state.level == LEVEL_BEFORE_MEMBERS else state.level,
            members=state.members_sorted() or UNSET,
            removed_members=sorted(state.removed_members) or UNSET,
            enrolments=sorted(state.enrolments.values(), key=lambda record: record.id) or UNSET,
            policies=sorted(state.policies.values(), key=lambda record: record.name) or UNSET,
            quotas=sorted(state.quotas.values(), key=lambda record: record.tenant) or UNSET,
            launches=sorted(state.launches.values(), key=lambda record: record.key) or UNSET,
            image_rules=UNSET
            if state.image_rules == ImageRules()
            else stored_rules(state.image_rules),
            age_ms=state.age_ms or UNSET,
            forgotten_age_ms=state.forgotten_age_ms or UNSET,
            platforms=sorted(state.platforms.values(), key=lambda record: record.number) or UNSET,
            operations=sorted(state.operations.values(), key=lambda record: record.id) or UNSET,
            placement_rules=(
                UNSET
                if state.placement_rules == PlacementRules()
                else stored_placement_rules(state.placement_rules)
            ),
            balancing=UNSET if state.balancing == BalancingRecord() else state.balancing,
            rooms=sorted(state.rooms.values(), key=lambda record: record.node) or UNSET,
            cordons=sorted(state.cordons.values(), key=lambda record: record.node) or UNSET,
            host_shutdowns=sorted(state.host_shutdowns) or UNSET,
            wrong_clocks=sorted(state.wrong_clocks) or UNSET,
            old_disks=sorted(state.old_disks.values(), key=lambda record: record.id) or UNSET,
            schedules=sorted(state.schedules.values(), key=lambda record: record.name) or UNSET,
            runs=[run for uuid in sorted(state.runs) for run in state.runs[uuid]] or UNSET,
            offsite_copies=[record for _, record in sorted(state.offsite_copies.items())] or UNSET,
            backup_operations=sorted(state.backup_operations.values(), key=lambda record: record.id)
            or UNSET,
            drills=[state.drills[uuid] for uuid in sorted(state.drills)] or UNSET,
            backup_transfers=dict(state.backup_transfers.items()) or UNSET,
            leases=sorted(state.leases.values(), key=lambda record: record.node) or UNSET,
            ha_disarmed=state.ha_disarmed or UNSET,
            bmcs=sorted(state.bmcs.values(), key=lambda record: record.node) or UNSET,
            notifications=UNSET if state.notifications == Notifications() else state.notifications,
            boot_traces=sorted(state.boot_traces.values(), key=lambda trace: trace.sha256) or UNSET,
            pools=[state.pools[name] for name in sorted(state.pools)] or UNSET,
            networks=sorted(state.networks.values(), key=lambda record: record.number) or UNSET,
            last_network_number=state.last_network_number or UNSET,
            security_groups=[state.security_groups[name] for name in sorted(state.security_groups)]
            or UNSET,
            health=dict(state.health.items()) or UNSET,
            deleted_vms=[
                replace(deleted, vm=stored(deleted.vm))
                for _, deleted in sorted(state.deleted_vms.items())
            ]
            or UNSET,
            vm_retention_seconds=state.vm_retention_seconds or UNSET,
            maintenance_lock=state.maintenance_lock or UNSET,
            restore_pause=state.restore_pause or UNSET,
            restore_unacknowledged_by=state.restore_unacknowledged_by or UNSET,
            catch_up=state.catch_up or UNSET,
            record_origins=sorted(state.record_origins.items()) or UNSET,
            incarnation=state.incarnation or UNSET,
            history_gaps=state.history_gaps or UNSET,
            backup_position=UNSET
            if state.backup_position == UNVERSIONED
            else state.backup_position,
            devices=dict(state.devices.items()) or UNSET,
            cpu_topologies=dict(state.cpu_topologies.items()) or UNSET,
            device_classes=dict(state.device_classes.items()) or UNSET,
        )
    )


def _interruptible_list(records: Iterable[T]) -> list[T]:
    """Collect the records in a list. Unlike ``list()``, this lets other threads run meanwhile."""
    return [record for record in records]  # noqa: C416


def _set_fields(snapshot: Snapshot) -> dict[str, object]:
    return {name: value for name, value in asdict(snapshot).items() if value is not UNSET}


def _encode_table(name: str, value: object) -> Iterator[bytes]:
    """Yield the msgpack encoding of a field of `Snapshot`, RECORDS_PER_PART records at a time."""
    if not isinstance(value, list):
        yield _encoder.encode(value)
        return
    yield _container_header(0x90, 0xDC, len(value))
    for start in range(0, len(value), RECORDS_PER_PART):
        piece = value[start : start + RECORDS_PER_PART]
        if name == "vms":
            piece = [stored(vm) for vm in piece]
        yield _encoder.encode(piece)[len(_container_header(0x90, 0xDC, len(piece))) :]


def _container_header(fix_tag: int, tag: int, count: int) -> bytes:
    """Return the msgpack header of an array or map with `count` items."""
    if count < 16:
        return bytes((fix_tag | count,))
    if count < 1 << 16:
        return bytes((tag,)) + count.to_bytes(2, "big")
    return bytes((tag + 1,)) + count.to_bytes(4, "big")


def decode(data: bytes) -> ClusterState:
    """Decode a snapshot. A large snapshot takes seconds, during which other threads can run.

    :raises ValueError: if the bytes are not a snapshot, or have a newer format or feature level.
    """
    snapshot = _decode_incrementally(data)
    if snapshot.format != FORMAT:
        raise ValueError(
            f"snapshot format {snapshot.format} is from a newer version; this version reads "
            f"format {FORMAT}"
        )
    level = LEVEL_BEFORE_MEMBERS if snapshot.level is UNSET else snapshot.level
    if level > FEATURE_LEVEL:
        raise ValueError(
            f"feature level {level} is not supported: this version supports level {FEATURE_LEVEL}"
        )
    state = ClusterState(
        cluster_id=snapshot.cluster_id,
        result_window_ms=snapshot.result_window_ms,
        clock_ms=snapshot.clock_ms,
        nodes=HashTrieMap({node.name: node for node in snapshot.nodes}),
        images=HashTrieMap({image.key: image for image in snapshot.images}),
        tokens=HashTrieMap({token.id: token for token in snapshot.tokens}),
        results=HashTrieMap({result.request_id: result for result in snapshot.results}),
        result_order=Queue(result.request_id for result in snapshot.results),
        evicted_ms=snapshot.evicted_ms,
        volumes=HashTrieMap({volume.name: volume for volume in snapshot.volumes or ()}),
        level=level,
        members=HashTrieMap({member.name: member for member in snapshot.members or ()}),
        removed_members=HashTrieSet(snapshot.removed_members or ()),
        enrolments=HashTrieMap({record.id: record for record in snapshot.enrolments or ()}),
        policies=HashTrieMap({record.name: record for record in snapshot.policies or ()}),
        quotas=HashTrieMap({record.tenant: record for record in snapshot.quotas or ()}),
        launches=HashTrieMap({record.key: record for record in snapshot.launches or ()}),
        image_rules=ImageRules() if snapshot.image_rules is UNSET else snapshot.image_rules,
        age_ms=snapshot.age_ms or 0,
        forgotten_age_ms=snapshot.forgotten_age_ms or 0,
        platforms=HashTrieMap({record.number: record for record in snapshot.platforms or ()}),
        operations=HashTrieMap({record.id: record for record in snapshot.operations or ()}),
        placement_rules=snapshot.placement_rules or PlacementRules(),
        balancing=snapshot.balancing or BalancingRecord(),
        rooms=HashTrieMap({record.node: record for record in snapshot.rooms or ()}),
        cordons=HashTrieMap({record.node: record for record in snapshot.cordons or ()}),
        host_shutdowns=HashTrieSet(snapshot.host_shutdowns or ()),
        wrong_clocks=HashTrieSet(snapshot.wrong_clocks or ()),
        old_disks=HashTrieMap({record.id: record for record in snapshot.old_disks or ()}),
        schedules=HashTrieMap({record.name: record for record in snapshot.schedules or ()}),
        runs=schedules.index_runs(snapshot.runs or ()),
        offsite_copies=HashTrieMap(
            {record.spec.name: record for record in snapshot.offsite_copies or ()}
        ),
        backup_operations=HashTrieMap(
            {record.id: record for record in snapshot.backup_operations or ()}
        ),
        drills=HashTrieMap({history.vm: history for history in snapshot.drills or ()}),
        backup_transfers=HashTrieMap(snapshot.backup_transfers or {}),
        leases=HashTrieMap({record.node: record for record in snapshot.leases or ()}),
        ha_disarmed=snapshot.ha_disarmed is True,
        bmcs=HashTrieMap({record.node: record for record in snapshot.bmcs or ()}),
        notifications=snapshot.notifications or Notifications(),
        boot_traces=HashTrieMap({trace.sha256: trace for trace in snapshot.boot_traces or ()}),
        pools=HashTrieMap({pool.spec.name: pool for pool in snapshot.pools or ()}),
        networks=HashTrieMap({record.spec.name: record for record in snapshot.networks or ()}),
        last_network_number=snapshot.last_network_number or 0,
        security_groups=HashTrieMap(
            {group.spec.name: group for group in snapshot.security_groups or ()}
        ),
        health=HashTrieMap(snapshot.health or {}),
        deleted_vms=HashTrieMap({record.vm.uuid: record for record in snapshot.deleted_vms or ()}),
        vm_retention_seconds=snapshot.vm_retention_seconds or 0,
        maintenance_lock=snapshot.maintenance_lock or None,
        restore_pause=snapshot.restore_pause or None,
        restore_unacknowledged_by=snapshot.restore_unacknowledged_by or (),
        catch_up=snapshot.catch_up or None,
        record_origins=HashTrieMap(dict(snapshot.record_origins or ())),
        incarnation=snapshot.incarnation or 0,
        history_gaps=snapshot.history_gaps or (),
        backup_position=snapshot.backup_position or UNVERSIONED,
        devices=HashTrieMap(snapshot.devices or {}),
        cpu_topologies=HashTrieMap(snapshot.cpu_topologies or {}),
        device_classes=HashTrieMap(snapshot.device_classes or {}),
    )
    return vm_table.with_all_vms(state, snapshot.vms)


def _decode_incrementally(data: bytes) -> Snapshot:
    """Decode a `Snapshot` record by record, because a single call would block other threads."""
    fields: dict[str, Any] = {}
    for name, encoded in _fields_decoder.decode(data).items():
        if (records := _record_decoders.get(name)) is not None:
            fields[name] = [records.decode(item) for item in _items_decoder.decode(encoded)]
        elif (decoder := _decoders.get(name)) is not None:
            fields[name] = decoder.decode(encoded)
        else:
            raise ValueError(
                f"the snapshot has a table {name!r} that this version does not support"
            )
    try:
        return Snapshot(**fields)
    except TypeError as error:
        raise ValueError(f"the snapshot is incomplete: {error}") from error


def digest(state: ClusterState) -> str:
    """Return the state's SHA-256 in hex."""
    return hashlib.sha256(encode(state)).hexdigest()


def table_digests(state: ClusterState) -> dict[str, str]:
    """Return the hashes that nodes compare, by table. Blocking, but lets other threads run.

    The stored results of requests are left out. Results expire by themselves, and some released
    versions describe the same refusal differently.
    """
    digests = {}
    for name, value in _tables(replace(state, result_order=Queue())).items():
        hasher = hashlib.sha256()
        for part in _encode_table(name, value):
            hasher.update(part)
        digests[name] = hasher.hexdigest()[:16]
    return digests
