"""Lists the changes of a VM that have not taken effect yet. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.pending_change import ChangeState, PendingChange
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.disk_moves import move_blocker
from blixard.state.liveness import unreachable_reason
from blixard.state.pools import disks

_RESTART = PendingChange(
    state=ChangeState.RESTART_REQUIRED, message="some changes take effect at the next start"
)
_PREDICATES = {
    ChangeState.APPLYING: "is being applied on",
    ChangeState.FAILED: "failed on",
    ChangeState.WAITING: "is pending on",
}


def all_changes(record: VmRecord, state: ClusterState) -> tuple[PendingChange, ...]:
    """Return all pending changes of a VM."""
    if record.deleting:
        return ()
    restart = (_RESTART,) if record.reboot_required else ()
    return (*live_changes(record, state), *disk_moves(record, state), *restart)


def live_changes(record: VmRecord, state: ClusterState) -> Iterator[PendingChange]:
    """Yield the pending changes that normally take effect within seconds."""
    if change := record.live_change:
        work = vm_activities.wait_reason(state, record, Action.APPLY_CHANGE)
        if change.state is ChangeState.APPLYING and work:
            yield _describe(record, state, change.fields, ChangeState.WAITING, work)
        else:
            yield _describe(record, state, change.fields, change.state, change.reason)
    elif record.awaited_addresses:
        reason = f"the guest has not leased {', '.join(record.awaited_addresses)} yet"
        yield _describe(record, state, ("nics",), ChangeState.WAITING, reason)
    for disk in record.spec.disks:
        volume = state.volumes.get(disk.volume)
        if volume is not None and volume.report.size_mib < volume.size_mib:
            has_failed = volume.state is VolumeState.FAILED
            progress = ChangeState.FAILED if has_failed else ChangeState.APPLYING
            reason = f"volume {volume.name}: {volume.report.message or 'setting its size'}"
            yield _describe(record, state, ("disks",), progress, reason)


def disk_moves(record: VmRecord, state: ClusterState) -> Iterator[PendingChange]:
    """Yield a change for each disk that is not in its requested pool."""
    for disk in disks.disks_of(state, record) if state.pools else ():
        if move := disks.describe_move(disk):
            is_waiting = disk.location.target is None and not disk.location.error
            reason = move_blocker(state, disk, record) if is_waiting else ""
            yield PendingChange(
                state=ChangeState.FAILED if disks.move_error(disk) else ChangeState.MOVING,
                fields=() if disk.ref.volume else ("pool",),
                message=f"{move} (waiting: {reason})" if reason else move,
            )


def _describe(
    record: VmRecord,
    state: ClusterState,
    fields: tuple[str, ...],
    progress: ChangeState,
    reason: str,
) -> PendingChange:
    if progress is ChangeState.APPLYING and (outage := unreachable_reason(state, record.node)):
        progress, reason = ChangeState.WAITING, outage
    message = f"the change of {', '.join(fields)} {_PREDICATES[progress]} node {record.node}"
    return PendingChange(progress, fields, f"{message}: {reason}" if reason else message)
