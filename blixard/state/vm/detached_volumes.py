"""Tracks the volumes that a failover detached, because the VM's new node had no copy of them.

A volume is reported until it is attached again or deleted.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import FAILOVER_CLEANUP_LEVEL


def after_failover(state: ClusterState, vm: VmRecord, spec: VmSpec) -> dict[str, str] | UnsetType:
    """Return `RecoveryRecord.detached_volumes` for a failover that gives the VM a new `spec`."""
    if state.level < FAILOVER_CLEANUP_LEVEL:
        return UNSET
    names = {disk.volume for disk in vm.spec.disks if disk not in spec.disks}
    names.update(volume.name for volume in unresolved(state, vm))
    return {name: state.volumes[name].uuid for name in sorted(names)} or UNSET


def without_reattached(vm: VmRecord) -> VmRecord:
    """Forget the volumes that are in the spec again, so that a later detachment is not reported."""
    if not (vm.recovery and (detached := vm.recovery.detached_volumes)):
        return vm
    attached = {disk.volume for disk in vm.spec.disks}
    remaining = {name: uuid for name, uuid in detached.items() if name not in attached}
    return replace(vm, recovery=replace(vm.recovery, detached_volumes=remaining or UNSET))


def unresolved(state: ClusterState, vm: VmRecord) -> list[VolumeRecord]:
    """Return the VM's former volumes that still exist and are not attached to any VM."""
    if not (vm.recovery and vm.recovery.detached_volumes):
        return []
    return [
        volume
        for name, uuid in sorted(vm.recovery.detached_volumes.items())
        if (volume := state.volumes.get(name)) is not None
        and (volume.uuid, volume.owner) == (uuid, vm.owner)
        and not (volume.deleting or name in state.vms_by_volume)
    ]


def cause(vm: VmRecord) -> str:
    """Return what has detached the VM's volumes, as a noun phrase."""
    return "the return to an old disk" if vm.recovery and vm.recovery.old_disk else "a failover"


def is_newer_than_old_disk(vm: VmRecord, volume: VolumeRecord) -> bool:
    """Return whether the VM has returned to data from before the volume's creation."""
    recovery = vm.recovery
    return bool(recovery and recovery.old_disk and volume.created_at_ms >= recovery.copy_at_ms)


def describe(state: ClusterState, vm: VmRecord) -> str:
    """Return the status message about the VM's detached volumes, or ''."""
    return "; ".join(
        f"{cause(vm)} detached volume {volume.name}, which only node {volume.node} has"
        for volume in unresolved(state, vm)
    )
