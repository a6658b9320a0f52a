"""Tells which disks are lost, and has the rule that replaces a lost disk.

A disk is *lost* if it has existed and its node cannot find it. The loss is recorded as damage, so
everything that protects the other copies of a damaged disk also applies to a lost disk.
"""

from __future__ import annotations

from collections.abc import Set

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import MISSING
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import Power, SnapshotState, VmState
from blixard.model.volume import VolumeRecord, VolumeReport
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import StoredDisk, access_blocker, root_disk, volume_disk
from blixard.state.replay_levels import LOST_DISKS_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import clones, firmware_state, generation_id, permits, rollbacks
from blixard.state.vm.disk_damage import describe_damage, known_damage
from blixard.state.vm.excluded_volumes import is_outside_replicas

_MAY_LACK_DISK = frozenset({VmState.CREATING, VmState.FAILED})


def has_had_root_disk(vm: VmRecord) -> bool:
    """Return whether the VM's root disk has existed, so that a blank disk would hide a loss.

    A VM that failed before LOST_DISKS_LEVEL counts as having had its disk, to be safe.
    """
    if vm.root_disk_created is not UNSET:
        return vm.root_disk_created
    has_history = vm.permit_epoch or vm.location.turn or vm.was_undeleted or vm.has_copy
    return vm.report.state is not VmState.CREATING or bool(has_history)


def needs_base_image(state: ClusterState, vm: VmRecord) -> bool:
    """Return False if the root disk exists in a pool that has its own copy of the image's data."""
    # Below that level, a failed VM may yet have to create its disk.
    is_uncertain = vm.report.state is VmState.FAILED and state.level < LOST_DISKS_LEVEL
    is_overlay = capabilities_of(state, vm.location.pool).files
    return is_overlay or is_uncertain or not has_had_root_disk(vm)


def with_creation_tracked(old: VmRecord, reported: VmRecord) -> VmRecord:
    """Return a reported VM that remembers a failed creation, which may be tried again."""
    if reported.report.state not in _MAY_LACK_DISK:
        return replace(reported, root_disk_created=UNSET)
    return reported if has_had_root_disk(old) else replace(reported, root_disk_created=False)


def assume_all_created(state: ClusterState) -> ClusterState:
    """Return a restored state in which no disk is new: each may have been used since the backup."""
    for vm in state.vms.values():
        if not has_had_root_disk(vm):
            state = vm_table.put(state, replace(vm, root_disk_created=True))
    volumes = {name: as_created(volume) for name, volume in state.volumes.items()}
    return replace(state, volumes=HashTrieMap(volumes))


def as_created(volume: VolumeRecord) -> VolumeRecord:
    """Return a volume whose file its node must find, and may not create."""
    return volume if volume.made else replace(volume, report=VolumeReport(size_mib=volume.size_mib))


def lost_disks(vm: VmRecord) -> tuple[str, ...]:
    """Return the names of the VM's lost volumes, and '' for a lost root disk."""
    if vm.disk_damage is UNSET:
        return ()
    return tuple(damage.volume for damage in known_damage(vm) if damage.problem == MISSING)


def is_volume_lost(volume: VolumeRecord, attached_vm: VmRecord | None) -> bool:
    """Return whether the volume's own report or its VM's record says that the volume is lost."""
    return volume.report.lost is True or bool(
        attached_vm and volume.name in lost_disks(attached_vm)
    )


def has_nothing_to_protect(state: ClusterState, record: VmRecord | VolumeRecord) -> bool:
    """Return whether a restore may replace a disk despite snapshots and deletion protection."""
    if state.level < LOST_DISKS_LEVEL:
        return False
    if isinstance(record, VmRecord):
        return "" in lost_disks(record)
    return is_volume_lost(record, state.vm_by_volume(record.name))


def require_no_loss(vm: VmRecord, action: str) -> None:
    """Raise FAILED_PRECONDITION if the VM has lost any data. `action` follows "cannot be"."""
    if lost_disks(vm):
        message = (
            f"VM {vm.name} cannot be {action}, because {describe_damage(known_damage(vm))}: "
            "'blixard status' shows the remedy"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOST)
    firmware_state.require_firmware(vm, firmware_state.lost_firmware(vm), action)


def require_recorded_volumes(state: ClusterState, vm: VmRecord, open_uuids: Set[str]) -> None:
    """Refuse a backup that would omit a lost volume, and in time displace the complete backups.

    After a state restore, a running guest can have a volume open under a UUID without a record.
    """
    for disk in vm.spec.disks:
        volume = state.volumes[disk.volume]
        if volume.uuid in open_uuids:
            continue
        if volume.report.lost or open_uuids - {known.uuid for known in state.volumes.values()}:
            message = (
                f"VM {vm.name} cannot be backed up, because its guest does not use the recorded "
                f"file of volume {volume.name}: see docs/operations/disaster-recovery.md, "
                "section A volume under another UUID"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOST)


def replace_lost_disk(
    state: ClusterState, command: c.Command, body: ReplaceLostDisk
) -> tuple[ClusterState, str]:
    """Replace a disk, if the disk is still lost."""
    if body.volume:
        return _replace_volume(state, body), body.volume
    vm = permits.require_vm(state, body.uuid)
    if body.firmware_state:
        return vm_table.put(state, _replace_firmware_state(state, vm, body)), vm.uuid
    if "" not in lost_disks(vm):
        raise Refused(Code.FAILED_PRECONDITION, f"the root disk of VM {vm.name} is not lost")
    new = _without_loss(state, vm, "")
    new = replace(new, root_disk_created=body.adopts, snapshots=UNSET, snapshot_scopes=UNSET)
    if body.adopts:
        location = _adopted_location(state, root_disk(vm), vm, body)
        new = replace(new, spec=replace(vm.spec, pool=body.pool), root_location=location)
    return vm_table.put(state, new), vm.uuid


def _replace_firmware_state(state: ClusterState, vm: VmRecord, body: ReplaceLostDisk) -> VmRecord:
    if not firmware_state.lost_firmware(vm):
        raise Refused(Code.FAILED_PRECONDITION, f"the firmware state of VM {vm.name} is not lost")
    new = _awaiting_definition(state, vm)
    if body.backup:
        return replace(new, firmware_state=firmware_state.without_losses(vm))
    _require_no_replica(vm, "firmware state")
    return replace(new, firmware_state=firmware_state.with_losses_discarded(vm))


def _replace_volume(state: ClusterState, body: ReplaceLostDisk) -> ClusterState:
    name = body.volume
    old, vm = state.volumes.get(name), state.vm_by_volume(name)
    if old is None or old.uuid != body.uuid or old.deleting or not is_volume_lost(old, vm):
        raise Refused(Code.FAILED_PRECONDITION, f"volume {name} is not lost", field="volume")
    if any(other.uuid == body.new_uuid and other.name != name for other in state.volumes.values()):
        raise Refused(Code.CONFLICT, f"UUID {body.new_uuid} is taken")
    if vm is not None:
        why = f"the snapshot's part in volume {name} was lost"
        snapshots = tuple(
            replace(kept, state=SnapshotState.FAILED, code=Code.FAILED_PRECONDITION, message=why)
            if kept.state is SnapshotState.READY
            and name not in vm.snapshot_scope(kept.name).later_volumes
            else kept
            for kept in vm.kept_snapshots
        )
        state = vm_table.put(
            state, replace(_without_loss(state, vm, name), snapshots=snapshots or UNSET)
        )
    new = replace(old, uuid=body.new_uuid, revision=old.revision + 1, report=VolumeReport())
    if body.adopts:
        location = _adopted_location(state, volume_disk(old), vm, body)
        new = as_created(replace(new, pool=body.pool or UNSET, file_location=location))
    return replace(
        state, volumes=state.volumes.insert(name, as_created(new) if body.backup else new)
    )


def _adopted_location(
    state: ClusterState, lost: StoredDisk, vm: VmRecord | None, body: ReplaceLostDisk
) -> DiskLocation:
    pool = body.pool
    if reason := access_blocker(state, [pool], lost.node):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="pool")
    if pool and not state.pools[pool].spec.admits(lost.tenant):
        raise Refused(Code.FAILED_PRECONDITION, f"tenant {lost.tenant} may not use pool {pool}")
    if body.node:
        if body.node != lost.node:
            message = f"{lost.name} is on node {lost.node}, and the disk is on node {body.node}"
            raise Refused(Code.FAILED_PRECONDITION, message)
        return DiskLocation(pool=pool, turn=lost.location.turn + 1)
    if vm is not None and vm.spec.protect.copies:
        message = f"a VM with replicas cannot use the shared pool {pool}: set protect.copies to 0"
        raise Refused(Code.FAILED_PRECONDITION, message)
    return DiskLocation(pool=pool, is_shared=True, turn=lost.location.turn + 1)


def _without_loss(state: ClusterState, vm: VmRecord, volume: str) -> VmRecord:
    """Return the VM as it waits to be defined with a new disk."""
    new = _awaiting_definition(state, generation_id.renewed(state, vm))
    if not is_outside_replicas(state, vm, volume):
        _require_no_replica(vm, "disk")
    remaining = tuple(damage for damage in vm.disk_damage or () if damage.volume != volume)
    new = rollbacks.without_disks(new, [] if volume else [vm.uuid], [volume])
    return replace(new, disk_damage=remaining or UNSET)


def _require_no_replica(vm: VmRecord, replaced: str) -> None:
    if vm.has_copy:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the new {replaced} would overwrite the replica of VM {vm.name}: run "
            f"'blixard vm recover {vm.name}', or discard the replica with --copies 0 --data-lost",
        )


def _awaiting_definition(state: ClusterState, vm: VmRecord) -> VmRecord:
    """Return the VM as it waits to be defined again. The guest stays off."""
    vm_activities.check(state, vm, Action.REPLACE_LOST_DISK, ignoring=[Activity.DELETION])
    if vm.deleting or vm.report.state not in {*clones.OFF_STATES, VmState.CREATING}:
        message = f"VM {vm.name} is {vm.state}: stop the VM before replacing a disk"
        raise Refused(Code.FAILED_PRECONDITION, message, reason=Reason.VM_NOT_STOPPED)
    return replace(
        vm,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        power=Power.STOPPED,
        action=UNSET,
        report=VmReport(power_generation=vm.power_generation),
        root_disk_created=has_had_root_disk(vm),
    )


def audit_resource(before: ClusterState, body: ReplaceLostDisk) -> str:
    """Return the resource name for the audit log: the volume or the VM."""
    if body.volume:
        return f"volume/{body.volume}"
    return f"vm/{before.vms[body.uuid].name if body.uuid in before.vms else body.uuid}"


def audit_fields(
    before: ClusterState, command: c.Command, body: ReplaceLostDisk
) -> tuple[str, ...]:
    """Return the audit fields: what replaces the lost disk."""
    if body.firmware_state:
        return ("firmware_state", f"backup={body.backup}" if body.backup else "blank")
    if body.adopts:
        return ("adopted", f"pool={body.pool}" if body.pool else f"node={body.node}")
    return (f"backup={body.backup}" if body.backup else "blank_disk",)
