"""Builds the API view of a VM's replication status."""

from __future__ import annotations

from blixard.model.quiesce import Quiesce
from blixard.model.record import VmRecord
from blixard.model.standby import Protection, Standby, StandbyRecord
from blixard.reconcile.replication.plan import is_current, lacks_image
from blixard.scheduler.placement.replica_warnings import cordoned_replicas
from blixard.scheduler.replication.targets import remark
from blixard.state.cluster import ClusterState
from blixard.state.liveness import silent_since, why_unknown
from blixard.state.vm.disk_damage import known_damage

SLACK_SECONDS = 30
"""A replica is late if its lag exceeds two replication intervals plus this many seconds."""


def protection(vm: VmRecord, state: ClusterState, now_ms: int) -> Protection | None:
    """Return a VM's replication status, or None if it neither has nor wants replicas."""
    wanted = vm.spec.protect.copies
    if not wanted and not vm.standbys:
        return None
    copies = tuple(_copy(vm, replica, state, now_ms) for replica in vm.kept_standbys)
    reasons = (f"{replica.node}: {replica.message}" for replica in copies if replica.message)
    notes = (*reasons, *cordoned_replicas(state, vm))
    return Protection(
        copies=copies,
        taken_at_ms=max((replica.taken_at_ms for replica in copies), default=0),
        age_seconds=age_seconds(vm, state, now_ms),
        late=is_late(vm, state, now_ms),
        message="; ".join(filter(None, (*notes, remark(state, vm) if wanted else ""))),
    )


def age_seconds(vm: VmRecord, state: ClusterState, now_ms: int) -> int:
    """Return the replication lag: the age of the newest complete replica, or 0 without any."""
    return min(
        (_age(vm, replica, state, now_ms) for replica in vm.kept_standbys if replica.is_whole),
        default=0,
    )


def is_late(vm: VmRecord, state: ClusterState, now_ms: int) -> bool:
    """Return whether the VM has fewer up-to-date replicas than its spec requires."""
    return (
        sum(not _late(vm, replica, state, now_ms) for replica in vm.kept_standbys)
        < vm.spec.protect.copies
    )


def _age(vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int) -> int:
    # A replica on an unreachable node cannot be confirmed as current, so its lag keeps growing.
    if not replica.is_whole or (is_current(vm, replica) and not silent_since(state, replica.node)):
        return 0
    return max(now_ms - replica.taken_at_ms, 0) // 1000


def _late(vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int) -> bool:
    limit = 2 * vm.spec.protect.every_seconds + SLACK_SECONDS
    usable = replica.is_whole and not silent_since(state, replica.node)
    return not usable or _age(vm, replica, state, now_ms) > limit


def _copy(vm: VmRecord, replica: StandbyRecord, state: ClusterState, now_ms: int) -> Standby:
    late = _late(vm, replica, state, now_ms)
    return Standby(
        node=replica.node,
        taken_at_ms=replica.taken_at_ms,
        age_seconds=_age(vm, replica, state, now_ms),
        size_bytes=replica.size_bytes if replica.is_whole else 0,
        late=late,
        message=_message(vm, replica, state, late=late),
        damaged=replica.is_damaged,
    )


def _message(vm: VmRecord, replica: StandbyRecord, state: ClusterState, *, late: bool) -> str:
    if replica.is_damaged:
        return replica.error
    if why := why_unknown(state, replica.node):
        return why
    if known_damage(vm):
        return "replication is suspended, because a disk of the VM is damaged"
    return _why_late(vm, replica, state) if late else replica.error


def _why_late(vm: VmRecord, replica: StandbyRecord, state: ClusterState) -> str:
    if why := why_unknown(state, vm.node):
        return why
    if vm.moving:
        return "replication is paused while the VM migrates"
    if lacks_image(state, vm, replica.node):
        return f"the replica node has not fetched image {vm.image} yet"
    if replica.error:
        return replica.error
    why = (
        "the changes are still being transferred"
        if replica.is_whole
        else "the initial transfer is in progress"
    )
    if vm.spec.quiesce_replicas is Quiesce.AUTO and vm.report.agent_connected is True:
        return f"{why}, or the guest agent is still freezing the file systems"
    return why
