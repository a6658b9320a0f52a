"""Rules for volumes, and for attaching volumes and CD-ROM images to VMs.

The proposer is the node that submitted a command to the log.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.pool import stored_pool_name
from blixard.model.replicated import commands as c
from blixard.model.replicated.live_changes import LiveChange
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, Action
from blixard.state.cluster import ClusterState
from blixard.state.indexes.volumes import held_volumes
from blixard.state.outcome import Refused
from blixard.state.pools.disks import access_blocker, after_new_request
from blixard.state.replay_levels import LOST_DISKS_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import deletion_protection, permits, rollbacks, volume_moves
from blixard.state.vm.detached_volumes import without_reattached
from blixard.state.vm.noted_requests import DELETION, volume_differences, with_requests

RuleResult = tuple[ClusterState, str]


def create(state: ClusterState, command: c.Command, body: c.CreateVolume) -> RuleResult:
    """Create a volume. Its name must be free and its node must exist."""
    # Two concurrent adoptions of one disk would otherwise give the disk two records.
    if command.level >= LOST_DISKS_LEVEL and body.volume.location.is_shared:
        others = (other for other in state.volumes.values() if other.name != body.volume.name)
        if any(other.uuid == body.volume.uuid for other in others):
            raise Refused(Code.CONFLICT, f"UUID {body.volume.uuid} is taken")
    return _insert(state, body.volume, "name"), body.volume.name


def change(state: ClusterState, command: c.Command, body: c.ChangeVolume) -> RuleResult:
    """Change a volume's size, pool, node or deletion protection, unless it has changed since."""
    volume = _require_volume(state, body.name)
    if volume.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"volume {volume.name} was changed concurrently")
    if volume.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"volume {volume.name} is being deleted")
    if body.size_mib < volume.size_mib:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{body.size_mib} MiB is less than the size of volume {volume.name}: a volume cannot "
            "shrink",
            field="size_mib",
        )
    if volume.move and body.pool is not UNSET:
        message = f"volume {volume.name} is moving to another node: wait until the move is complete"
        raise Refused(Code.FAILED_PRECONDITION, message, field="pool")
    if body.node is not UNSET:
        state = _put(state, volume := volume_moves.with_move(state, volume, body.node))
    state = _with_change(state, volume, body, command.level)
    changed = volume_differences(volume, state.volumes[volume.name])
    return with_requests(state, volume.uuid, changed), volume.name


def _with_change(
    state: ClusterState, volume: VolumeRecord, body: c.ChangeVolume, level: int
) -> ClusterState:
    if body.deletion_protection is not UNSET:
        volume = replace(volume, deletion_protection=body.deletion_protection or UNSET)
        if body.pool is UNSET and body.size_mib == volume.size_mib:
            return _put(state, replace(volume, revision=volume.revision + 1))
    if body.pool is not UNSET:
        location = after_new_request(volume.file_location, level)
        volume = replace(volume, pool=body.pool or UNSET, file_location=location)
        if body.size_mib == volume.size_mib:
            # Increase the VM's revision so that its node reconciles the VM and moves the volume.
            if (vm := state.vm_by_volume(volume.name)) is not None:
                state = vm_table.put(state, replace(vm, revision=vm.revision + 1))
            return _put(state, _with_size(volume, body.size_mib))
    return _grow(state, volume, body.size_mib)


def delete(state: ClusterState, command: c.Command, body: c.DeleteVolume) -> RuleResult:
    """Mark a volume for deletion, unless a VM holds the volume."""
    volume = _require_volume(state, body.name)
    if volume.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"volume {volume.name} was changed concurrently")
    deletion_protection.check([volume], "name")
    if (vm := state.vm_by_volume(volume.name)) is not None:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"volume {volume.name} is attached to VM {vm.name}: detach it first"
            if any(disk.volume == volume.name for disk in vm.spec.disks)
            else f"the guest of VM {vm.name} has not released volume {volume.name} yet",
            field="name",
        )
    deleted = replace(volume, deleting=True, revision=volume.revision + 1)
    return _put(with_requests(state, volume.uuid, [DELETION]), deleted), volume.name


def check_proposer(
    state: ClusterState, command: c.Command, body: c.RemoveVolume | c.ReportVolume | c.EndVolumeMove
) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the volume belongs to another node.
    """
    volume = _require_same_volume(state, body)
    if volume.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, f"volume {volume.name} belongs to {volume.node}")


def remove(state: ClusterState, command: c.Command, body: c.RemoveVolume) -> RuleResult:
    """Remove the record of a volume whose file its node has deleted."""
    volume = _require_same_volume(state, body)
    if not volume.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"volume {volume.name} is not being deleted")
    return replace(state, volumes=state.volumes.remove(volume.name)), volume.name


def report(state: ClusterState, command: c.Command, body: c.ReportVolume) -> RuleResult:
    """Record the observed state that the volume's node reports."""
    volume = _require_same_volume(state, body)
    return _put(state, replace(volume, report=body.report)), volume.name


def release(state: ClusterState, command: c.Command, body: c.ReleaseVolumes) -> RuleResult:
    """Record that the guest has released all volumes that were removed from the VM's spec."""
    vm = permits.require_vm(state, body.uuid)
    if vm.config_revision != body.config_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if change := vm.live_change:  # The change no longer waits for the guest.
        vm = replace(vm, live_change=LiveChange(change.revision, change.fields))
    return vm_table.put(state, replace(vm, detaching=UNSET)), vm.uuid


def attach_volumes(
    state: ClusterState, old: VmRecord | None, new: VmRecord, new_volumes: tuple[VolumeRecord, ...]
) -> tuple[ClusterState, VmRecord]:
    """Create, grow and attach the volumes of a new or changed VM. Return the state and the VM.

    If a volume has changed since the proposer read the state, the command is refused with CONFLICT,
    and the proposer plans the request again.
    """
    if new.cdrom_sha256 is not UNSET and state.image_by_content(new.cdrom_sha256) is None:
        raise Refused(
            Code.CONFLICT, f"image {new.spec.cdrom} was deleted concurrently", field="spec.cdrom"
        )
    if not new.spec.disks and (old is None or not old.spec.disks):
        return state, new
    for volume in new_volumes:
        state = _insert(state, replace(volume, tenant=new.tenant), "spec.disks")
    for disk in new.spec.disks:
        volume = _require_attachable(state, disk.volume, new, state.vm_by_volume(disk.volume))
        if volume.move or (volume.node != new.node and not volume.location.is_shared):
            state = _put(state, volume := volume_moves.with_move(state, volume, new.node))
        # A volume on a shared pool is reassigned to the node of the VM that attaches the volume.
        if volume.node != new.node:
            volume = replace(volume, node=new.node, revision=volume.revision + 1)
            state = _put(state, volume)
        if volume.blank_in is not UNSET:
            state = _put(state, volume := replace(volume, blank_in=UNSET))
        if disk.size_mib < volume.size_mib:
            raise Refused(Code.CONFLICT, f"volume {volume.name} was resized concurrently")
        if disk.size_mib > volume.size_mib:
            state = _put(state, volume := _with_size(volume, disk.size_mib))
        if disk.pool:
            state = _with_requested_pool(state, volume, stored_pool_name(disk.pool))
    if any(disk.pool for disk in new.spec.disks):  # Only the volume's record keeps the pool.
        disks = tuple(replace(disk, pool=UNSET) for disk in new.spec.disks)
        new = replace(new, spec=replace(new.spec, disks=disks))
    # A volume may have left its marker behind on another node while the volume was detached.
    attached = {disk.volume for disk in old.spec.disks} if old else set()
    added = {disk.volume for disk in new.spec.disks} - attached
    new = rollbacks.without_disks(new, {state.volumes[name].uuid for name in added}, ())
    return state, _with_detaching(old, without_reattached(new))


def _with_requested_pool(state: ClusterState, volume: VolumeRecord, pool: str) -> ClusterState:
    """Request the pool of an attached volume. The VM's node then moves the file."""
    if pool == (volume.pool or ""):
        return state
    location = after_new_request(volume.file_location, state.level)
    new = replace(volume, pool=pool or UNSET, file_location=location, revision=volume.revision + 1)
    return with_requests(_put(state, new), volume.uuid, volume_differences(volume, new))


def is_reachable_from(state: ClusterState, volume: VolumeRecord, node: str) -> bool:
    """Return whether a VM on `node` can attach the volume.

    A volume on a shared pool can be reassigned to `node`, but only while the volume's current node
    has no pending work on the file, such as a resize or a move.
    """
    if volume.node == node:
        return not volume.move
    location = volume.location
    is_idle = volume.settled and volume.report.state is VolumeState.READY
    is_idle = is_idle and location.target is None and location.pool == (volume.pool or "")
    return location.is_shared and is_idle and not access_blocker(state, [location.pool], node)


def is_attachable_at_once(state: ClusterState, volume: VolumeRecord, node: str) -> bool:
    """Like `is_reachable_from`, but `attach_volumes` also cancels moves and moves blank volumes."""
    if volume.node == node or is_reachable_from(state, volume, node):
        return True
    is_recreated = volume_moves.is_blank(state, volume) and not volume.location.is_shared
    return is_recreated and not volume_moves.move_blocker(state, volume, node)


def _require_attachable(
    state: ClusterState, name: str, vm: VmRecord, attached_vm: VmRecord | None
) -> VolumeRecord:
    volume = state.volumes.get(name)
    if volume is None or volume.deleting or not is_attachable_at_once(state, volume, vm.node):
        raise Refused(Code.CONFLICT, f"volume {name} was changed concurrently", field="spec.disks")
    if attached_vm is None and volume.location.target is not None:
        message = f"volume {name} is moving to another pool: wait until the move is complete"
        raise Refused(Code.FAILED_PRECONDITION, message, field="spec.disks")
    if volume.tenant != vm.tenant:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"volume {name} belongs to tenant {volume.owner}, and VM {vm.name} to {vm.owner}",
            field="spec.disks",
        )
    if attached_vm is not None and attached_vm.uuid != vm.uuid:
        raise Refused(
            Code.CONFLICT,
            f"volume {name} was attached to VM {attached_vm.name} concurrently",
            field="spec.disks",
        )
    return volume


def _with_detaching(old: VmRecord | None, new: VmRecord) -> VmRecord:
    if old is None:
        return new
    leaving = tuple(sorted(held_volumes(old) - {disk.volume for disk in new.spec.disks}))
    return replace(new, detaching=leaving or UNSET)


def _grow(state: ClusterState, volume: VolumeRecord, size_mib: int) -> ClusterState:
    """Return the state with the volume grown, also in the spec of the VM that holds the volume."""
    vm = state.vm_by_volume(volume.name)
    if vm is not None:
        vm_activities.check(state, vm, Action.GROW_VOLUME, ignoring=CHECKED_FIRST)
    state = _put(state, _with_size(volume, size_mib))
    if vm is None:
        return state
    disks = tuple(
        replace(disk, size_mib=size_mib) if disk.volume == volume.name else disk
        for disk in vm.spec.disks
    )
    grown = replace(vm, spec=replace(vm.spec, disks=disks), revision=vm.revision + 1)
    return vm_table.put(state, grown)


def _with_size(volume: VolumeRecord, size_mib: int) -> VolumeRecord:
    return replace(volume, size_mib=size_mib, revision=volume.revision + 1)


def _insert(state: ClusterState, volume: VolumeRecord, field: str) -> ClusterState:
    if (other := state.volumes.get(volume.name)) is not None:
        status = "is being deleted" if other.deleting else "exists already"
        raise Refused(
            Code.ALREADY_EXISTS,
            f"volume {volume.name} {status}",
            field=field,
            reason=Reason.NAME_IN_USE,
            key=volume.name,
        )
    if volume.node not in state.nodes:
        raise Refused(Code.CONFLICT, f"node {volume.node} is not a member")
    if volume.deleting or volume.report != VolumeReport():
        raise Refused(Code.INVALID_ARGUMENT, "a new volume must be in its initial state")
    return _put(state, replace(volume, created_at_ms=state.clock_ms))


def _put(state: ClusterState, volume: VolumeRecord) -> ClusterState:
    return replace(state, volumes=state.volumes.insert(volume.name, volume))


def _require_volume(state: ClusterState, name: str) -> VolumeRecord:
    volume = state.volumes.get(name)
    if volume is None:
        raise Refused(Code.NOT_FOUND, f"there is no volume {name}", field="name")
    return volume


def _require_same_volume(
    state: ClusterState, body: c.RemoveVolume | c.ReportVolume | c.EndVolumeMove
) -> VolumeRecord:
    """Return the volume that the command refers to, not a later volume with the same name."""
    volume = _require_volume(state, body.name)
    if volume.uuid != body.uuid:
        message = f"volume {body.name} with UUID {body.uuid} is gone"
        raise Refused(Code.NOT_FOUND, message, field="uuid")
    return volume
