"""A VM's standby copies as callers see them."""

from __future__ import annotations

from blixard.model.quiesce import Quiesce
from blixard.model.record import VmRecord
from blixard.model.standby import Protection, Standby, StandbyRecord
from blixard.reconcile.standby_plan import is_current, lacks_image
from blixard.scheduler.replica_warnings import cordoned_replicas
from blixard.scheduler.standbys import remark
from blixard.state.cluster import ClusterState
from blixard.state.disk_damage import known_damage
from blixard.state.silence import silent_since, why_unknown

SLACK_SECONDS = 30
"""A copy is late that is older than two intervals and this."""


def protection(vm: VmRecord, state: ClusterState, now_ms: int) -> Protection | None:
    """None for a VM that has no copies, and is to have none."""
    wanted = vm.spec.protect.copies
    if not wanted and not vm.standbys:
        return None
    copies = tuple(_copy(vm, one, state, now_ms) for one in vm.kept_standbys)
    reasons = (f"{one.node}: {one.message}" for one in copies if one.message)
    notes = (*reasons, *cordoned_replicas(state, vm))
    return Protection(
        copies=copies,
        taken_at_ms=max((one.taken_at_ms for one in copies), default=0),
        age_seconds=age_seconds(vm, state, now_ms),
        late=is_late(vm, state, now_ms),
        message="; ".join(filter(None, (*notes, remark(state, vm) if wanted else ""))),
    )


def age_seconds(vm: VmRecord, state: ClusterState, now_ms: int) -> int:
    """That of its newest whole copy; 0 where it has none."""
    return min(
        (_age(vm, one, state, now_ms) for one in vm.kept_standbys if one.is_whole), default=0
    )


def is_late(vm: VmRecord, state: ClusterState, now_ms: int) -> bool:
    """Whether fewer copies are in time than it is to have."""
    return (
        sum(not _late(vm, one, state, now_ms) for one in vm.kept_standbys) < vm.spec.protect.copies
    )


def _age(vm: VmRecord, one: StandbyRecord, state: ClusterState, now_ms: int) -> int:
    # Nobody can vouch for the replica on a node that does not answer, so that replica ages.
    if not one.is_whole or (is_current(vm, one) and not silent_since(state, one.node)):
        return 0
    return max(now_ms - one.taken_at_ms, 0) // 1000


def _late(vm: VmRecord, one: StandbyRecord, state: ClusterState, now_ms: int) -> bool:
    limit = 2 * vm.spec.protect.every_seconds + SLACK_SECONDS
    usable = one.is_whole and not silent_since(state, one.node)
    return not usable or _age(vm, one, state, now_ms) > limit


def _copy(vm: VmRecord, one: StandbyRecord, state: ClusterState, now_ms: int) -> Standby:
    late = _late(vm, one, state, now_ms)
    return Standby(
        node=one.node,
        taken_at_ms=one.taken_at_ms,
        age_seconds=_age(vm, one, state, now_ms),
        size_bytes=one.size_bytes if one.is_whole else 0,
        late=late,
        message=_message(vm, one, state, late=late),
        damaged=one.is_damaged,
    )


def _message(vm: VmRecord, replica: StandbyRecord, state: ClusterState, *, late: bool) -> str:
    if replica.is_damaged:
        return replica.error
    if why := why_unknown(state, replica.node):
        return why
    if known_damage(vm):
        return "replication is suspended, because a disk of the VM is damaged"
    return _why_late(vm, replica, state) if late else replica.error


def _why_late(vm: VmRecord, one: StandbyRecord, state: ClusterState) -> str:
    if why := why_unknown(state, vm.node):
        return why
    if vm.moving:
        return "nothing is sent while the VM moves"
    if lacks_image(state, vm, one.node):
        return f"it is still to fetch image {vm.image}"
    if one.error:
        return one.error
    why = "the changes are still on their way" if one.is_whole else "the first copy is on its way"
    if vm.spec.quiesce_replicas is Quiesce.AUTO and vm.report.agent_connected is True:
        return f"{why}, or the guest agent is still freezing the file systems"
    return why
