"""Rules for the volumes that a VM had beside an old disk, and that are not part of that old disk.

A restore or a return detaches the volumes that its source lacks. The old disk remembers them, so
that undoing the request gives the VM all of its former data.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec
from blixard.model.vm_recovery import OldDiskOrigin, OldDiskRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.vm import rollbacks
from blixard.state.vm.detached_volumes import without_reattached


def with_detached(
    origin: OldDiskOrigin, before: ClusterState, old: VmRecord, new: VmRecord
) -> OldDiskOrigin:
    """Note the volumes that the VM had as `old` in `before`, and lacks as `new`."""
    kept = {disk.volume for disk in new.spec.disks}
    detached = {
        before.volumes[disk.volume].uuid: disk for disk in old.spec.disks if disk.volume not in kept
    }
    return replace(origin, detached=detached or UNSET)


def remember(before: ClusterState, after: ClusterState, old: VmRecord) -> ClusterState:
    """Apply `with_detached` to the old disks that `after` has gained."""
    if after.level < RELEASE_0_20_LEVEL:
        return after
    table = after.old_disks
    for key, disk in after.old_disks.items():
        if key not in before.old_disks and disk.origin:
            origin = with_detached(disk.origin, before, old, after.vms[old.uuid])
            table = table.insert(key, replace(disk, origin=origin))
    return replace(after, old_disks=table)


def detached_beside(old_disk: OldDiskRecord) -> dict[str, DiskSpec]:
    """Return `OldDiskOrigin.detached`."""
    return (old_disk.origin.detached if old_disk.origin else None) or {}


def attach_blocker(state: ClusterState, vm: VmRecord, uuid: str, name: str) -> str:
    """Return why a returning VM cannot get a former volume back, as a predicate; or ''."""
    volume = state.volumes.get(name)
    if volume is None or volume.deleting or (volume.uuid, volume.owner) != (uuid, vm.owner):
        return "was deleted or replaced"
    if user := state.vm_by_volume(name):
        return "is attached already" if user.uuid == vm.uuid else "is attached to another VM"
    if volume.report.lost:
        return "is lost"
    if volume.move or volume.location.target is not None:
        return "is being moved"
    if volume.node != vm.node:
        return f"is on node {volume.node}"
    is_protected = vm.spec.protect.copies or vm.spec.ha is HaMode.RESTART
    if is_protected and volume.location.is_shared != vm.location.is_shared:
        return "is in a pool that the VM's replication or high availability cannot use"
    return ""


def attach_again(state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord) -> VmRecord:
    """Return the VM with those of the old disk's detached volumes that are still free."""
    disks = {
        uuid: replace(disk, size_mib=state.volumes[disk.volume].size_mib)
        for uuid, disk in detached_beside(old_disk).items()
        if not attach_blocker(state, vm, uuid, disk.volume)
    }
    if not disks:
        return vm
    spec = replace(vm.spec, disks=(*vm.spec.disks, *disks.values()))
    new = replace(vm, spec=spec, config_revision=vm.config_revision + 1)
    return without_reattached(rollbacks.without_disks(new, set(disks), ()))
