"""Lists the root disks, volumes, snapshots and replicas that use space, and adds their sizes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.requests.disk_space import (
    DiskSpace,
    DiskSpaceKind,
    ListDiskSpaceRequest,
    MeasuredDisk,
)
from blixard.model.vm import SnapshotState
from blixard.model.volume import MIB, VolumeRecord
from blixard.state.cluster import ClusterState


class SpaceUser(NamedTuple):
    """An entry without its measurement.

    :param uuid: that of the volume, or else of the VM.
    :param vm: the VM whose guest and snapshots can change the data.
    :param parts: the IDs of the disks that hold the data. Only a snapshot can have several.
    :param version: changes if the data may have changed in another way than by a guest's write.
    :param is_idle: whether the data changes only along with `version`.
    """

    entry: DiskSpace
    uuid: str
    vm: VmRecord | None
    parts: tuple[str, ...]
    version: object = None
    is_idle: bool = False


def select(state: ClusterState, request: ListDiskSpaceRequest) -> list[SpaceUser]:
    """Return the visible entries that match a request's filters."""
    vms: Iterable[VmRecord] = state.visible_vms()
    volumes: Iterable[VolumeRecord] = state.volumes.values()
    if names := set(request.vm_names):
        vms = filter(None, map(state.vm, names))
    if request.volume:
        vms, volumes = (), filter(None, [state.volumes.get(request.volume)])
    if node := request.node:
        vms = (vm for vm in vms if vm.node == node or vm.standby_on(node))
        volumes = (volume for volume in volumes if volume.node == node)
    users = (
        *(user for vm in vms for user in _of_vm(state, vm)),
        *(_of_volume(state, volume) for volume in volumes),
    )
    return [
        user
        for user in users
        if (not request.kinds or user.entry.kind in request.kinds)
        and (not names or user.entry.vm in names)
        and node in {"", user.entry.node}
        and request.pool in {"", user.entry.pool}
        and request.tenant in {"", user.entry.tenant}
    ]


def with_sizes(users: Iterable[SpaceUser], measured: Mapping[str, MeasuredDisk]) -> list[DiskSpace]:
    """Return the entries with their measurements, largest first."""
    entries = (_with_size(user, measured) for user in users)
    return sorted(entries, key=lambda e: (-e.used_bytes, e.vm, e.kind, e.name, e.node))


def _with_size(user: SpaceUser, measured: Mapping[str, MeasuredDisk]) -> DiskSpace:
    entry, parts = user.entry, [measured[part] for part in user.parts if part in measured]
    if not parts or len(parts) < len(user.parts):
        return entry
    if entry.kind is not DiskSpaceKind.SNAPSHOT:
        (disk,) = parts
        return replace(entry, used_bytes=disk.used_bytes, measured_at_ms=disk.measured_at_ms)
    if any(entry.name not in part.snapshots for part in parts):
        return entry
    return replace(
        entry,
        used_bytes=sum(part.snapshots[entry.name] for part in parts),
        measured_at_ms=min(part.snapshots_measured_at_ms for part in parts),
    )


def _of_vm(state: ClusterState, vm: VmRecord) -> Iterator[SpaceUser]:
    base = DiskSpace(vm=vm.name, tenant=vm.owner, node=vm.node, pool=vm.location.pool)
    root = replace(base, size_bytes=vm.disk_bytes, created_at_ms=vm.created_at_ms)
    version = (vm.rest, vm.location, vm.disk_bytes, vm.kept_snapshots)
    yield SpaceUser(root, vm.uuid, vm, (vm.uuid,), version, is_idle=bool(vm.rest))
    for snapshot in vm.kept_snapshots:
        omitted = vm.snapshot_scope(snapshot.name).later_volumes
        names = (disk.volume for disk in vm.spec.disks if disk.volume not in omitted)
        parts = (vm.uuid, *(volume.uuid for volume in filter(None, map(state.volumes.get, names))))
        entry = replace(
            base,
            kind=DiskSpaceKind.SNAPSHOT,
            name=snapshot.name,
            created_at_ms=snapshot.created_at_ms,
        )
        yield SpaceUser(entry, vm.uuid, vm, parts if snapshot.state is SnapshotState.READY else ())
    for replica in vm.kept_standbys:
        entry = replace(
            base, kind=DiskSpaceKind.REPLICA, node=replica.node, pool=replica.pool or ""
        )
        replica_id = f"{vm.uuid}@{replica.node}"
        yield SpaceUser(entry, vm.uuid, None, (replica_id,), replica, is_idle=replica.is_whole)


def _of_volume(state: ClusterState, volume: VolumeRecord) -> SpaceUser:
    vm = next((state.vms[uuid] for uuid in state.vms_by_volume.get(volume.name, ())), None)
    entry = DiskSpace(
        kind=DiskSpaceKind.VOLUME,
        vm=vm.name if vm else "",
        name=volume.name,
        tenant=volume.owner,
        node=volume.node,
        pool=volume.location.pool,
        size_bytes=volume.size_mib * MIB,
        created_at_ms=volume.created_at_ms,
    )
    version = (volume, vm and (vm.rest, vm.kept_snapshots))
    is_idle = volume.settled and (vm is None or bool(vm.rest))
    return SpaceUser(entry, volume.uuid, vm, (volume.uuid,), version, is_idle)
