"""Lists the changes of a VM that have not taken effect yet. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.pending_change import FIRST_BOOT_ONLY_OPTION, ChangeState, PendingChange
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.model.volume import VolumeState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.disk_moves import move_blocker
from blixard.state.liveness import unreachable_reason
from blixard.state.pools import disks

_ABOUT_TO_RUN = {VmState.RUNNING, VmState.STARTING, VmState.MIGRATING}
_PREDICATES = {
    ChangeState.APPLYING: "is being applied on",
    ChangeState.FAILED: "failed on",
    ChangeState.WAITING: "is pending on",
}


def all_changes(record: VmRecord, state: ClusterState) -> tuple[PendingChange, ...]:
    """Return all pending changes of a VM."""
    if record.deleting:
        return ()
    restart = (restart_change(record),) if record.reboot_required else ()
    return (*live_changes(record, state), *disk_moves(record, state), *restart)


def restart_change(record: VmRecord) -> PendingChange:
    """Describe the changes of a VM that needs a restart."""
    names = record.restart_fields
    subject = f"the change of {', '.join(names)}" if names else "a change"
    message = f"{subject} takes effect at the next start"
    if first := record.first_static_address:
        message += (
            ", but a first static address only at the start after that"
            if first.starts_left > 1
            else ", because a first static address needs two starts. Let cloud-init finish first"
        )
    return PendingChange(ChangeState.RESTART_REQUIRED, names, message)


def login_change(record: VmRecord, state: ClusterState) -> PendingChange | None:
    """Describe the SSH keys and the password that the guest has yet to get, if any."""
    if not (record.logins and (names := record.pending_logins)):
        return None
    is_current = record.logins.obstacle_revision == record.revision
    obstacle = unreachable_reason(state, record.node) or (
        (record.logins.obstacle if is_current else "")
        if record.state in _ABOUT_TO_RUN
        else f"the VM is {record.state}"
    )
    progress = ChangeState.WAITING if obstacle else ChangeState.APPLYING
    message = (
        f"the change of {', '.join(names)} has not reached the guest: "
        f"{obstacle or 'waiting for cloud-init and the guest agent'}. It is applied as soon as the "
        "guest runs with a working qemu-guest-agent. To leave the guest as it is, repeat the "
        f"change with {FIRST_BOOT_ONLY_OPTION}"
    )
    return PendingChange(progress, ("user_data", *names), message)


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
    if logins := login_change(record, state):
        yield logins
    if _holds_removed_memory(record):
        reason = (
            f"the guest still has {record.report.memory_mib} MiB. If it has no balloon driver, "
            "restart the VM"
        )
        yield _describe(record, state, ("memory_mib",), ChangeState.WAITING, reason)
    for disk in record.spec.disks:
        volume = state.volumes.get(disk.volume)
        if volume is not None and volume.report.size_mib < volume.size_mib:
            has_failed = volume.state is VolumeState.FAILED
            progress = ChangeState.FAILED if has_failed else ChangeState.APPLYING
            reason = f"volume {volume.name}: {volume.report.message or 'setting its size'}"
            yield _describe(record, state, ("disks",), progress, reason)


def _holds_removed_memory(record: VmRecord) -> bool:
    """A guest with an explicit maximum does not count, because it may always exceed its size."""
    is_changed = 0 < record.report.boot_revision < record.needs_boot_of
    if not is_changed or record.spec.max_memory_mib or record.live_change:
        return False
    return (record.report.memory_mib or 0) > record.spec.memory_mib and not record.reboot_required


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
