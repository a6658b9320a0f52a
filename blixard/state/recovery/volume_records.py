"""Puts described volumes into the state, and resolves conflicts about names and attachments."""

from __future__ import annotations

from collections.abc import Collection, Container
from itertools import count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated.catch_up import CatchUp, RecordOrigin
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.recovery import reapply
from blixard.state.recovery.progress import is_older_record, with_adoption, with_node
from blixard.state.tables import vms as vm_table

_NAME_PREFIX_MAX = 48


def substitute_name(name: str, uuid: str, taken: Container[str] = ()) -> str:
    """Return the name for a VM or a volume whose own name belongs to a newer record."""
    names = (f"{name[:_NAME_PREFIX_MAX]}-{uuid[:8]}{number or ''}" for number in count())
    return next(name for name in names if name not in taken)


def adopt_volume(state: ClusterState, body: CatchUp, volume: VolumeRecord) -> ClusterState:
    """Record a described volume, unless the state knows something newer about the volume."""
    version, vm = body.description.version, body.description.vm
    origin, current = state.record_origins.get(volume.uuid), _find(state, volume)
    is_confirmation = (
        body.is_first_hand
        and origin is not None
        and not origin.is_confirmed
        and origin.node == volume.node
    )
    is_outdated = origin is not None and version <= origin.version
    if is_outdated and not (is_confirmation or (vm and _follows_vm(state, current, vm))):
        return state
    if volume.location.pool and volume.location.pool not in state.pools:
        return state
    name = current.name if current else volume.name
    user = state.vm_by_volume(name)
    is_foreign = user is not None and (vm is None or user.uuid != vm.uuid)
    if current is None and (namesake := state.volumes.get(name)) and (is_foreign or not user):
        if is_older_record(state, namesake.uuid, version):  # A name is free only after a deletion.
            state = _detach(state, name)
        elif body.is_first_hand or vm is None:
            name = substitute_name(name, volume.uuid, state.volumes)
        else:
            return state
    elif user and is_foreign and user.node != volume.node:
        if volume.location.is_shared:
            volume = replace(volume, node=user.node)
        else:
            state = _detach(state, name)
    state, volume = reapply.to_volume(state, current, volume)
    revision = max(volume.revision, current.revision if current else 0) + 1
    volumes = state.volumes.insert(name, replace(volume, name=name, revision=revision))
    change = origin.change if origin else ""
    if name != volume.name:
        change = f"volume {volume.name} is added as {name}, because its name is taken"
    elif vm is None:
        change = body.change or change
    origin = RecordOrigin(version, volume.node, is_confirmed=body.is_first_hand, change=change)
    state = with_node(replace(state, volumes=volumes), volume.node)
    return with_adoption(state, volume.uuid, origin)


def attach_volumes(
    state: ClusterState, body: CatchUp, vm: VmRecord
) -> tuple[ClusterState, VmRecord]:
    """Record a described VM's volumes. The VM loses those that have since gone elsewhere."""
    names = {}
    for described in body.description.volumes:
        state = adopt_volume(state, body, described)
        volume = _find(state, described)
        if volume is None or not (volume.node == vm.node or volume.location.is_shared):
            continue
        if (user := state.vm_by_volume(volume.name)) and user.uuid != vm.uuid:
            if not is_older_record(state, user.uuid, body.description.version):
                continue
            state = _detach(state, volume.name)
        volumes = state.volumes.insert(volume.name, replace(volume, node=vm.node))
        state, names[described.name] = replace(state, volumes=volumes), volume.name
    vm = _with_only(vm, names)
    disks = tuple(replace(disk, volume=names[disk.volume]) for disk in vm.spec.disks)
    detaching = tuple(names[name] for name in vm.detaching or ())
    return state, replace(vm, spec=replace(vm.spec, disks=disks), detaching=detaching or UNSET)


def _follows_vm(state: ClusterState, current: VolumeRecord | None, vm: VmRecord) -> bool:
    """Return whether the volume has to change nodes together with its VM."""
    user = current and state.vm_by_volume(current.name)
    return user is not None and user.uuid == vm.uuid and user.node != vm.node


def _find(state: ClusterState, volume: VolumeRecord) -> VolumeRecord | None:
    names = (volume.name, substitute_name(volume.name, volume.uuid))
    records = (state.volumes.get(name) for name in names)
    return next((found for found in records if found and found.uuid == volume.uuid), None)


def _detach(state: ClusterState, name: str) -> ClusterState:
    if (vm := state.vm_by_volume(name)) is None:
        return state
    return vm_table.put(state, _with_only(vm, _volume_names(vm) - {name}))


def _volume_names(vm: VmRecord) -> set[str]:
    return {*(disk.volume for disk in vm.spec.disks), *(vm.detaching or ())}


def _with_only(vm: VmRecord, names: Collection[str]) -> VmRecord:
    if _volume_names(vm).issubset(names):
        return vm
    return replace(
        vm,
        spec=replace(vm.spec, disks=tuple(disk for disk in vm.spec.disks if disk.volume in names)),
        detaching=tuple(name for name in vm.detaching or () if name in names) or UNSET,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
    )
