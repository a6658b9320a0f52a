"""Builds the API view of the replication of a VM's disks to other nodes."""

from __future__ import annotations

from blixard.model.quiesce import Quiesce
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import Protection, Standby, StandbyRecord
from blixard.model.syntax.sizes import format_bytes
from blixard.model.verification import Verification
from blixard.reconcile.replication.plan import is_current, lacks_image
from blixard.scheduler.backup.restore_advice import damaged_disks_advice
from blixard.scheduler.placement.replica_warnings import cordoned_replica_notes
from blixard.scheduler.replication.old_disk_return import return_advice
from blixard.scheduler.replication.targets import replica_placement_warning
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import REMOTE_READS, Action
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.verification import (
    describe_verification,
    is_verifying,
    verification_of,
)


def replication_status(vm: VmRecord, state: ClusterState, now_ms: int) -> Protection | None:
    """Return a VM's replication status, or None if no replicas exist and none are configured."""
    wanted = vm.spec.protect.copies
    if not wanted and not vm.standbys:
        return None
    replicas = tuple(_replica_view(vm, replica, state, now_ms) for replica in vm.kept_standbys)
    reasons = (f"{replica.node}: {replica.message}" for replica in replicas if replica.message)
    waiting = f"replication is waiting: {describe_verification(vm)}" if is_verifying(vm) else ""
    if vm.live_copy and not replicas:
        cause = vm_activities.wait_reason(state, vm, Action.REPLICATE, only=REMOTE_READS)
        waiting = f"replication is waiting: {cause}"
    notes = (waiting, *reasons, *cordoned_replica_notes(state, vm))
    return Protection(
        copies=replicas,
        taken_at_ms=max((replica.taken_at_ms for replica in replicas), default=0),
        age_seconds=replication_lag_seconds(vm, state, now_ms),
        late=is_lagging(vm, state, now_ms),
        message="; ".join(
            filter(None, (*notes, replica_placement_warning(state, vm) if wanted else ""))
        ),
        verification=_verification_view(vm, state),
    )


def _verification_view(vm: VmRecord, state: ClusterState) -> Verification | None:
    if (record := verification_of(vm)) is None:
        return None
    advice = (return_advice(state, vm) or damaged_disks_advice(state, vm)) if record.damage else ""
    return Verification(
        state=record.state,
        verified_bytes=record.verified_bytes,
        total_bytes=record.total_bytes,
        message=describe_verification(vm, advice),
    )


def replication_lag_seconds(vm: VmRecord, state: ClusterState, now_ms: int) -> int:
    """Return the replication lag: the age of the newest complete replica, or 0 if there is none."""
    return min(
        (
            _replica_lag_seconds(vm, replica, state, now_ms)
            for replica in vm.kept_standbys
            if replica.is_whole
        ),
        default=0,
    )


def is_lagging(vm: VmRecord, state: ClusterState, now_ms: int) -> bool:
    """Return whether the VM has fewer up-to-date replicas than its spec requires."""
    return (
        sum(not _is_replica_lagging(vm, replica, state, now_ms) for replica in vm.kept_standbys)
        < vm.spec.protect.copies
    )


def _replica_lag_seconds(
    vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int
) -> int:
    # A replica on an unreachable node cannot be confirmed as current, so its lag keeps growing.
    if not replica.is_whole or (
        is_current(vm, replica) and not unreachable_since(state, replica.node)
    ):
        return 0
    return max(now_ms - replica.taken_at_ms, 0) // 1000


def _is_replica_lagging(
    vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int
) -> bool:
    limit = vm.spec.protect.late_after_seconds
    usable = replica.is_whole and not unreachable_since(state, replica.node)
    return not usable or _replica_lag_seconds(vm, replica, state, now_ms) > limit


def _replica_view(
    vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int
) -> Standby:
    late = _is_replica_lagging(vm, replica, state, now_ms)
    return Standby(
        node=replica.node,
        taken_at_ms=replica.taken_at_ms,
        age_seconds=_replica_lag_seconds(vm, replica, state, now_ms),
        size_bytes=replica.size_bytes if replica.is_whole else 0,
        late=late,
        message=_replica_message(vm, replica, state, late=late),
        damaged=replica.is_damaged,
    )


def _replica_message(
    vm: VmRecord, replica: StandbyRecord, state: ClusterState, *, late: bool
) -> str:
    if replica.is_damaged:
        return replica.error
    if reason := unreachable_reason(state, replica.node):
        return reason
    if known_damage(vm):
        return "replication is suspended, because a disk of the VM is damaged"
    if is_verifying(vm):
        return "the replica is kept unchanged until the VM's disks are verified"
    message = _lag_reason(vm, replica, state) if late else replica.error
    if replica.remaining_bytes and not unreachable_since(state, vm.node):
        remaining = format_bytes(replica.remaining_bytes)
        return f"{message or 'a transfer is in progress'} ({remaining} left)"
    return message


def _lag_reason(vm: VmRecord, replica: StandbyRecord, state: ClusterState) -> str:
    if reason := unreachable_reason(state, vm.node):
        return reason
    if vm.moving:
        return "replication is paused while the VM migrates"
    if reason := vm_activities.wait_reason(state, vm, Action.REPLICATE, only=REMOTE_READS):
        return reason
    if lacks_image(state, vm, replica.node):
        return f"the replica node has not fetched image {vm.image} yet"
    if replica.error:
        return replica.error
    reason = (
        "the changes are still being transferred"
        if replica.is_whole
        else "the initial transfer is in progress"
    )
    if vm.spec.quiesce_replicas is Quiesce.AUTO and vm.report.agent_connected is True:
        return f"{reason}, or the guest agent is still freezing the file systems"
    return reason
