"""Explains why an activity holds up an action.

Refusals are stored in the state, so a pair keeps the wording with which it was released.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from blixard.model.pool import describe_pool
from blixard.model.replicated.records import VmRecord
from blixard.state.activities.kinds import CLONE_SOURCES, EXCLUSIVE, Action, Activity
from blixard.state.activities.traits import changing_snapshots, pending_clones
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import moving_disk
from blixard.state.replay_levels import ACTIVITIES_LEVEL


def explain(state: ClusterState, vm: VmRecord, activity: Activity, action: Action) -> str:
    """Return the message for an activity that is in progress."""
    if action is Action.APPLY_CHANGE:
        return _earlier_work(state, vm, activity)
    if action is Action.START_WITHOUT_QUORUM and activity is not Activity.DELETION:
        return _without_quorum(vm, activity)
    return _explain_activity(state, vm, activity, action)


def _explain_activity(state: ClusterState, vm: VmRecord, activity: Activity, action: Action) -> str:
    if activity in EXCLUSIVE and activity is not Activity.REBUILD:
        return _exclusive(state, vm, action)
    if activity is Activity.LIVE_COPY:
        return _live_copy(state, vm, action)
    if activity in CLONE_SOURCES:
        return _clone_source(state, vm, action)
    if action is Action.RESTORE and activity in {Activity.DELETION, Activity.CLONING}:
        return f"VM {vm.name} is {vm.state}: stop the VM before replacing its disks"
    if wording := _WORDINGS.get(activity):
        return wording(vm, action)
    return f"the {activity} of VM {vm.name} has to finish first"


def explain_disks(vm: VmRecord, activity: Activity) -> str:
    """Return why the VM's disks cannot be relied on during an activity."""
    if activity is Activity.VERIFICATION:
        return f"node {vm.node} is still verifying its disks after a failover"
    if activity in {Activity.FAILOVER, Activity.RETURN}:
        return f"its failover to node {vm.node} is not complete"
    return f"its {activity} on node {vm.node} is not complete"


def _earlier_work(state: ClusterState, vm: VmRecord, activity: Activity) -> str:
    if activity is Activity.DISK_MOVE and (disk := moving_disk(state, vm)):
        return f"the move of {disk.description} must end first"
    return f"the VM's {activity} must end first"


def _without_quorum(vm: VmRecord, activity: Activity) -> str:
    """Advise neither a wait nor a cancellation, because both need the quorum."""
    if activity is Activity.MIGRATION:
        return f"VM {vm.name} is migrating, and only the other node may have its complete data"
    if activity is Activity.DISK_MOVE:
        return f"a disk of VM {vm.name} is moving to another pool: restore the quorum"
    return f"VM {vm.name} cannot start, because {explain_disks(vm, activity)}: restore the quorum"


def _exclusive(state: ClusterState, vm: VmRecord, action: Action) -> str:
    if action is Action.CLONE:
        if vm.moving:
            return f"VM {vm.name} is being migrated to another node"
        return f"VM {vm.name} has no disk yet: wait until the disk is created"
    if vm.current_handover is not None or vm.recovering:
        return _failover(vm)
    if vm.restoring:
        return f"VM {vm.name} is being restored from a backup: try again later"
    if (disk := moving_disk(state, vm)) is not None:
        return (
            f"{disk.description} is moving to {describe_pool(disk.location.target or '')}: wait "
            "until the move is complete, or cancel it by requesting the disk's current pool"
        )
    return describe_migration(state, vm)


def describe_migration(state: ClusterState, vm: VmRecord) -> str:
    """Return the advice for a VM that is being migrated."""
    operation = state.operations[vm.moving or ""]
    return (
        f"VM {vm.name} is being migrated from {operation.source} to {operation.target}: wait for "
        f"operation {operation.id}, or cancel it"
    )


def _failover(vm: VmRecord) -> str:
    if vm.current_handover is not None or vm.location.is_shared:
        return f"VM {vm.name} is failing over: wait until the failover is complete"
    if vm.returning_to:
        return f"VM {vm.name} is returning to an old disk: wait until the return is complete"
    return f"VM {vm.name} is failing over to its replica: wait until the failover is complete"


def _clone_source(state: ClusterState, vm: VmRecord, action: Action) -> str:
    clones = pending_clones(state, vm)
    names = sorted(clone.name for clone in clones if not (action is Action.START and clone.cloning))
    return (
        f"the disk of VM {vm.name} is being copied for {', '.join(names[:5])}: wait until "
        "that is done, or delete the clone"
    )


def _drill(vm: VmRecord, action: Action) -> str:
    assert vm.drill
    fact = f"VM {vm.name} is the temporary VM of a restore drill"
    if action in {Action.MIGRATE, Action.RESTORE}:
        return fact
    if action is Action.BACK_UP:
        return f"{fact}, and has no data of its own"
    restore = f"blixard vm backup restore {vm.drill.name} --name NAME"
    return f"{fact}: to work with the backup, run '{restore}'"


def cancellation_condition(state: ClusterState, vm: VmRecord) -> str:
    """Return the clause to append to the advice of ``vm cancel-copy``, or ''."""
    assert vm.live_copy
    volumes = filter(None, map(state.volumes.get, vm.live_copy.volumes))
    if vm.spec.deletion_protection or any(volume.deletion_protection for volume in volumes):
        return ", once deletion protection is off"
    return ", once the waiting clones are deleted" if pending_clones(state, vm) else ""


def _live_copy(state: ClusterState, vm: VmRecord, action: Action) -> str:
    assert vm.live_copy
    kind = vm.live_copy.status.kind
    fact = f"the live {kind} of VM {vm.name} has to finish first"
    match action:
        case Action.FAIL_OVER | Action.FAIL_OVER_FENCED | Action.RETURN | Action.RETURN_FENCED:
            return (
                f"only node {vm.node} has the disks of VM {vm.name}, because its live "
                f"{kind} has not finished: bring the node back, or restore a backup"
            )
        case (
            Action.GROW_ROOT_DISK
            | Action.GROW_VOLUME
            | Action.CHANGE_VOLUMES
            | Action.TRANSFER
            | Action.DELETE
        ):
            return (
                f"{fact}: wait with 'blixard vm wait {vm.name} --for copied', or see what 'blixard "
                f"vm cancel-copy {vm.name} --dry-run' would discard"
                + (cancellation_condition(state, vm) if state.level >= ACTIVITIES_LEVEL else "")
            )
    return fact


def _cloning(vm: VmRecord, action: Action) -> str:
    if action is Action.MIGRATE:
        return f"VM {vm.name} has no disk yet: wait until the disk is created"
    return f"VM {vm.name} has no disk yet: the VM is itself being cloned"


def _snapshot_work(vm: VmRecord, action: Action) -> str:
    if action in {Action.CHANGE_VOLUMES, Action.MOVE_DISK}:
        return f"a snapshot operation of VM {vm.name} is in progress: wait for it"
    if vm.reverting_to is None:
        name, snapshot_state = changing_snapshots(vm)[0]
        return f"snapshot {name} of VM {vm.name} is {snapshot_state}: wait until that is done"
    if action is Action.REVERT:
        return f"VM {vm.name} is being reverted to {vm.reverting_to.snapshot}"
    return f"VM {vm.name} is being reverted to snapshot {vm.reverting_to.snapshot}"


_WORDINGS: Mapping[Activity, Callable[[VmRecord, Action], str]] = {
    Activity.DELETION: lambda vm, _: f"VM {vm.name} is being deleted",
    Activity.DRILL: _drill,
    Activity.CLONING: _cloning,
    Activity.REVERT: _snapshot_work,
    Activity.SNAPSHOT: _snapshot_work,
    Activity.STREAMING: lambda vm, _: (
        f"waiting until image {vm.image} of VM {vm.name} has arrived on node {vm.node}"
    ),
    Activity.VERIFICATION: lambda vm, _: "the disks are being verified after a failover",
}
