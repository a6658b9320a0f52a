"""Finds the data of a node whose records have changed between two states. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from operator import is_not

from blixard.model.replicated.descriptions import NODE_DATA, DataKind, DataRef
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import shared_tables, vm_refs, volume_refs


def changed_data(old: ClusterState, new: ClusterState, node: str) -> dict[DataRef, str]:
    """Return the data that may need another description, with the name of each volume."""
    changed: dict[DataRef, str] = {}
    if any(map(is_not, shared_tables(old), shared_tables(new))):
        changed[NODE_DATA] = ""
    written = new.vm_writes.changed_between(old.vms, new.vms)
    uuids = _changed_keys(old.vms, new.vms) if written is None else set(written)
    uuids |= _changed_keys(old.deleted_vms, new.deleted_vms)
    volumes = sorted(_changed_keys(old.volumes, new.volumes))
    old_disks = sorted(_changed_keys(old.old_disks, new.old_disks))
    for state in (old, new):
        for name in volumes:
            uuids.update(state.vms_by_volume.get(name, ()))
            if (volume := state.volumes.get(name)) and volume.node == node:
                changed |= dict.fromkeys(volume_refs(volume), name)
        for key in old_disks:
            if (old_disk := state.old_disks.get(key)) and old_disk.node == node:
                changed[DataRef(DataKind.OLD_DISK, key)] = ""
        for uuid in sorted(uuids):
            changed |= dict.fromkeys(_data_of_vm(state, uuid, node), "")
    return changed


def _data_of_vm(state: ClusterState, uuid: str, node: str) -> Iterator[DataRef]:
    deleted = state.deleted_vms.get(uuid)
    if vm := deleted.vm if deleted else state.vms.get(uuid):
        if vm.node == node:
            yield from vm_refs(vm)
        if vm.standbys and vm.standby_on(node):
            yield DataRef(DataKind.REPLICA, uuid)


def _changed_keys(old: Mapping[str, object], new: Mapping[str, object]) -> set[str]:
    if old is new:
        return set()
    changed = {key for key, record in new.items() if old.get(key) is not record}
    if len(old) + sum(key not in old for key in changed) == len(new):
        return changed  # No key was removed, which spares a second pass.
    return changed | {key for key in old if key not in new}
