"""Index from each volume to the VM that holds it, so that a lookup need not scan all VMs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap

from blixard.model.replicated.records import VmRecord
from blixard.state.indexes.unique_keys import update_keys

VolumeIndex: TypeAlias = "HashTrieMap[str, tuple[str, ...]]"
"""Volume name -> UUIDs of the VMs that hold the volume. The rules allow only one such VM."""


def build_index(vms: Iterable[VmRecord]) -> VolumeIndex:
    """Build the index for the given VMs."""
    index: VolumeIndex = HashTrieMap()
    for vm in vms:
        if names := held_volumes(vm):
            index = update_keys(index, vm.uuid, set(), names)
    return index


def update_index(
    index: VolumeIndex, uuid: str, old: VmRecord | None, new: VmRecord | None
) -> VolumeIndex:
    """Return the index after a VM's record changes from `old` to `new`. None means no record."""
    return update_keys(index, uuid, held_volumes(old), held_volumes(new))


def held_volumes(vm: VmRecord | None) -> set[str]:
    """Return the volumes that are attached to a VM, or that its guest has not released yet."""
    if vm is None:
        return set()
    return {disk.volume for disk in vm.spec.disks}.union(vm.detaching or ())
