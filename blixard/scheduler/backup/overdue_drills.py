"""Finds the VMs whose scheduled restore drills do not take place. Pure."""

from __future__ import annotations

from datetime import tzinfo

from blixard.model.operation import OperationKind, OperationState
from blixard.model.schedule import ScheduleRecord
from blixard.scheduler.backup.drills import INTERVAL_TOLERANCE
from blixard.scheduler.backup.due import next_scheduled_ms
from blixard.state.backup.drills import results_of
from blixard.state.backup.operations import oldest_first
from blixard.state.backup.schedules import covered_vms, last_run
from blixard.state.cluster import ClusterState

GRACE_MS = 24 * 3600 * 1000
"""How long a drill may wait. A node drills its VMs one at a time, after their backups."""


def last_drill_ms(state: ClusterState, schedule: ScheduleRecord, uuid: str) -> int:
    """Return when the VM's last drill with a result in the schedule's store began, or 0."""
    store = schedule.spec.store
    return max(
        (drill.at_ms for drill in results_of(state, uuid) if drill.store == store), default=0
    )


def overdue_drills(
    state: ClusterState, schedule: ScheduleRecord, now_ms: int, zone: tzinfo
) -> dict[str, str]:
    """Return why the schedule's drills are overdue, by the UUID of the VM.

    An attempt that fails without a result makes the drill overdue at once, because the schedule
    does not try that backup again.
    """
    if not (drill := schedule.spec.drill) or schedule.spec.paused or state.restore_pause:
        return {}
    failures = {
        operation.vm: operation
        for operation in oldest_first(state)
        if operation.kind is OperationKind.DRILL_BACKUP and operation.schedule == schedule.name
        if operation.state is OperationState.FAILED and operation.drill is None
    }
    interval_ms = int(drill.every_seconds * 1000 * (1 - INTERVAL_TOLERANCE))
    since_ms, reasons = max(schedule.since_ms, schedule.drills_since_ms or 0), {}
    for vm in covered_vms(state, schedule):
        if (run := last_run(state, schedule.name, vm.uuid)) is None or not run.backup:
            continue
        last_ms, failure = last_drill_ms(state, schedule, vm.uuid), failures.get(vm.uuid)
        earliest_ms = max(since_ms, run.first_ms, last_ms + interval_ms if last_ms else 0)
        if failure is not None and failure.created_at_ms > last_ms:
            reasons[vm.uuid] = failure.message
        elif now_ms >= next_scheduled_ms(schedule, earliest_ms, zone) + GRACE_MS:
            cause = f": node {vm.node} is cordoned" if vm.node in state.cordons else ""
            reasons[vm.uuid] = f"the drill has been due for more than a day{cause}"
    return reasons
