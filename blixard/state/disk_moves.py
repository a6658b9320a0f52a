"""Rules for moving a disk to another pool.

An API call changes only the disk's requested pool. The disk's node then begins a move, copies the
disk, and ends the move. Until the end is committed, the old file is authoritative, and the guest
never runs on the copy. A failover at any point therefore finds all of the guest's writes in the
pool that the state records for the disk.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import DEFAULT_POOL, DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.pools import BeginDiskMove, DiskRef, EndDiskMove, ForgetObsoleteDisk
from blixard.model.replicated.records import VmRecord
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools import disks
from blixard.state.pools.capabilities import pool_that_drops_snapshots
from blixard.state.pools.disks import StoredDisk
from blixard.state.replay_levels import SNAPSHOT_DISKS_LEVEL
from blixard.state.tables import vms as vm_table

RuleResult = tuple[ClusterState, str]
MoveCommand = BeginDiskMove | EndDiskMove | ForgetObsoleteDisk


def check_proposer(state: ClusterState, command: c.Command, body: MoveCommand) -> None:
    """Refuse a command that is stale, or that does not come from the disk's node."""
    disk = _require_disk(state, body.disk)
    if disk.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, f"{disk.description} belongs to node {disk.node}")
    if disk.location.turn != body.turn:
        raise Refused(Code.CONFLICT, f"the move of {disk.description} advanced concurrently")


def move_blocker(state: ClusterState, disk: StoredDisk, vm: VmRecord | None) -> str:
    """Return why a disk of `vm`, or a detached volume, cannot begin to move now, or ''."""
    if disk.deleting or (vm is not None and vm.deleting):
        return "the disk or its VM is being deleted"
    if disk.location.target is not None or disk.location.obsolete is not None:
        return "the copy from an earlier move has not been deleted yet"
    if disk.ref.volume and not state.volumes[disk.name].settled:
        return "the volume is being created or resized"
    if reason := disks.access_blocker(state, [disk.location.pool, disk.requested_pool], disk.node):
        return reason
    # A move would lose the verification's record of the guest's writes.
    if vm and (
        reason := vm_activities.wait_reason(
            state, vm, Action.MOVE_DISK, only=[Activity.VERIFICATION]
        )
    ):
        return reason
    if vm is not None and vm.kept_snapshots and (pool := pool_that_drops_snapshots(state, disk)):
        return f"the VM has snapshots, which cannot move into or out of pool {pool}: delete them"
    return "" if vm is None else _vm_blocker(state, vm)


def _vm_blocker(state: ClusterState, vm: VmRecord) -> str:
    if vm.kept_snapshots and state.level < SNAPSHOT_DISKS_LEVEL:
        return "the VM has snapshots, which cannot move: delete them"
    if vm.report.saved is True:
        return "the VM has saved memory: start the VM"
    if vm.detaching is not UNSET or not vm.settled:
        return "another change of the VM is in progress"
    return vm_activities.wait_reason(state, vm, Action.MOVE_DISK)


def begin(state: ClusterState, command: c.Command, body: BeginDiskMove) -> RuleResult:
    """Record that a disk is being copied. The disk's VM is busy until the move ends."""
    disk, vm = _require_disk(state, body.disk), _holder(state, body.disk)
    is_requested = disk.requested_pool == body.target != disk.location.pool
    if not is_requested or body.vm != ("" if vm is None else vm.uuid):
        raise Refused(Code.CONFLICT, f"{disk.description} was changed concurrently")
    if reason := move_blocker(state, disk, vm):
        raise Refused(Code.CONFLICT, reason)
    return _put(state, disk, replace(disk.location, target=body.target, error="")), disk.name


def end(state: ClusterState, command: c.Command, body: EndDiskMove) -> RuleResult:
    """End a move: the copy either replaces the disk or is abandoned."""
    disk, vm = _require_disk(state, body.disk), _holder(state, body.disk)
    old, target = disk.location, disk.location.target
    if target is None:
        raise Refused(Code.CONFLICT, f"{disk.description} is not moving")
    if not body.moved:
        return _put(state, disk, replace(abandoned(old), error=body.error)), disk.name
    if vm is not None:
        # The domain must be redefined with the disk's new path. The fencing method also depends on
        # the pool: a guest on a shared pool is killed, and any other guest is only frozen. So clear
        # `armed_epoch`, which suspends automatic failover until the node confirms again that it can
        # fence the guest.
        redefined = replace(
            vm,
            config_revision=vm.config_revision + 1,
            reboot_revision=vm.needs_boot_of,
            revision=vm.revision + 1,
            armed_epoch=UNSET,
        )
        state = vm_table.put(state, redefined)
    is_shared = disks.is_shared(state, target)
    moved = DiskLocation(pool=target, is_shared=is_shared, obsolete=old.pool, turn=old.turn)
    return _put(state, disk, moved), disk.name


def forget_obsolete(
    state: ClusterState, command: c.Command, body: ForgetObsoleteDisk
) -> RuleResult:
    """Record that no obsolete copy of a disk is left."""
    disk = _require_disk(state, body.disk)
    return _put(state, disk, replace(disk.location, obsolete=None)), disk.name


def abandoned(location: DiskLocation) -> DiskLocation:
    """Return the location after the move in progress, if any, has been given up."""
    if location.target is None:
        return location
    return replace(location, target=None, obsolete=location.target, turn=location.turn + 1)


def audit_resource(before: ClusterState, body: EndDiskMove) -> str:
    """Return the resource name for the audit log."""
    if body.disk.volume:
        return f"volume/{body.disk.volume}"
    vm = before.vms.get(body.disk.uuid)
    return f"vm/{body.disk.uuid if vm is None else vm.name}"


def audit_fields(before: ClusterState, command: c.Command, body: EndDiskMove) -> tuple[str, ...]:
    """Return the audit fields: the result and both pools."""
    disk = disks.find_disk(before, body.disk)
    location = DiskLocation() if disk is None else disk.location
    return (
        "moved" if body.moved else "not_moved",
        f"from={location.pool or DEFAULT_POOL}",
        f"to={location.target or DEFAULT_POOL}",
    )


def _holder(state: ClusterState, ref: DiskRef) -> VmRecord | None:
    return state.vm_by_volume(ref.volume) if ref.volume else state.vms[ref.uuid]


def _require_disk(state: ClusterState, ref: DiskRef) -> StoredDisk:
    if (disk := disks.find_disk(state, ref)) is None:
        raise Refused(Code.NOT_FOUND, f"there is no disk with UUID {ref.uuid}")
    return disk


def _put(state: ClusterState, disk: StoredDisk, location: DiskLocation) -> ClusterState:
    location = replace(location, turn=disk.location.turn + 1)
    if not disk.ref.volume:
        return vm_table.put(state, replace(state.vms[disk.ref.uuid], root_location=location))
    volume = replace(state.volumes[disk.name], file_location=location)
    return replace(state, volumes=state.volumes.insert(disk.name, volume))
