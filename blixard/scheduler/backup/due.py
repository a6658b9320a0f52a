"""Computes when a scheduled backup of a VM is due. Pure.

A backup is due at the first scheduled time after the VM's last backup. One backup covers all missed
times: a node that was off for a week takes a single backup.

A run is the record of a schedule's latest backup attempt for one VM.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from datetime import datetime, time, timedelta, tzinfo
from typing import NamedTuple

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import RunRecord, RunState, ScheduledVm, ScheduleRecord
from blixard.model.syntax.times_of_day import WEEKDAYS
from blixard.model.vm import VmState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.backup.schedules import covered_vms, last_run
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason

ZoneLookup = Callable[[str], tzinfo]

RETRY_SECONDS = (5, 30, 120, 600, 1800, 3600)
"""Delay before the retry after the first failure, the second failure, and so on."""
OVERDUE_AFTER_MS = 6 * 3600 * 1000
"""How long after its due time a missing backup becomes overdue.

The backup is also overdue as soon as the next scheduled time arrives.
"""


class DueBackup(NamedTuple):
    """A backup that is due at `due_ms`. The node must not start it before `earliest_start_ms`."""

    due_ms: int
    earliest_start_ms: int
    schedule: ScheduleRecord
    vm: VmRecord
    number: int


def next_scheduled_ms(schedule: ScheduleRecord, after_ms: int, zone: tzinfo) -> int:
    """Return the first scheduled time after `after_ms`.

    When daylight saving time begins, the clocks skip some times of day. A skipped time is delayed
    by the length of the jump. When daylight saving time ends, some times occur twice. Only the
    first occurrence counts.
    """
    spec = schedule.spec
    if every_ms := spec.every_seconds * 1000:
        return schedule.since_ms + ((after_ms - schedule.since_ms) // every_ms + 1) * every_ms
    today = datetime.fromtimestamp(after_ms // 1000, zone).date()
    times_ms: list[int] = []
    # Start at yesterday, because daylight saving time may delay one of yesterday's scheduled times
    # into today. Continue for one day after the first match, because a scheduled time of the next
    # day may come before such a delayed time.
    for day in (today + timedelta(days) for days in range(-1, 9)):
        was_found = bool(times_ms)
        if not spec.weekdays or WEEKDAYS[day.weekday()] in spec.weekdays:
            moments = (datetime.combine(day, time.fromisoformat(at), zone) for at in spec.at)
            times_ms += (
                ms for moment in moments if (ms := int(moment.timestamp()) * 1000) > after_ms
            )
        if was_found:
            break
    return min(times_ms)


def next_due_ms(
    schedule: ScheduleRecord, vm: VmRecord, run: RunRecord | None, now_ms: int, zone: tzinfo
) -> int:
    """Return the first scheduled time, past or future, for which the VM has no backup.

    If the stored time of the last backup is in the future, either this node's clock or the clock
    that recorded the time is wrong. The age of the last backup is then unknown, so a backup is due
    now.
    """
    if run is None:
        after_ms = max(schedule.since_ms, vm.created_at_ms) - 1
    elif run.backup:
        after_ms = run.backup_ms
        if not _is_in_future(schedule.since_ms, now_ms):
            after_ms = max(after_ms, schedule.since_ms - 1)
    else:
        return min(now_ms, max(run.first_ms, schedule.since_ms))
    return (
        now_ms if _is_in_future(after_ms, now_ms) else next_scheduled_ms(schedule, after_ms, zone)
    )


def next_retry_ms(
    schedule: ScheduleRecord, run: RunRecord | None, now_ms: int, zone: tzinfo
) -> int:
    """Return when to retry a failed backup, or 0 if there is no need to wait.

    The retry is no later than the next scheduled time.
    """
    if run is None or not run.failures or _is_in_future(run.ended_ms, now_ms):
        return 0
    # Retry at once if the schedule was edited after the failure. The edit may have fixed the cause.
    if run.ended_ms < schedule.since_ms <= now_ms:
        return 0
    seconds = RETRY_SECONDS[min(run.failures, len(RETRY_SECONDS)) - 1]
    return min(run.ended_ms + seconds * 1000, next_scheduled_ms(schedule, run.ended_ms, zone))


def next_backups_on(
    state: ClusterState, node: str, now_ms: int, zones: ZoneLookup
) -> list[DueBackup]:
    """Return each schedule's next backup for each VM of a node, earliest due time first.

    Omits running backups, paused schedules, and backups that would have to wait. A waiting backup
    would occupy one of the node's few slots.
    """
    due = []
    vms = [vm for vm in state.vms_on(node) if _can_back_up(state, vm)]
    for schedule in state.schedules.values():
        zone = zones(schedule.spec.time_zone)
        for vm in () if schedule.spec.paused else filter(schedule.covers, vms):
            run = last_run(state, schedule.name, vm.uuid)
            if run is None or run.ended_ms:
                due_ms = next_due_ms(schedule, vm, run, now_ms, zone)
                start = max(due_ms, next_retry_ms(schedule, run, now_ms, zone))
                due.append(
                    DueBackup(due_ms, start, schedule, vm, 1 if run is None else run.number + 1)
                )
    return sorted(due, key=lambda backup: (backup.due_ms, backup.vm.name, backup.schedule.name))


def has_backups_on(
    state: ClusterState, nodes: Collection[str], store: str, now_ms: int, zones: ZoneLookup
) -> bool:
    """Return whether a scheduled backup into a store is running or due on one of the nodes."""
    names = {name for name, schedule in state.schedules.items() if schedule.spec.store == store}
    runs = (run for runs in state.runs.values() for run in runs)
    return any(
        not run.ended_ms and run.node in nodes and run.schedule in names for run in runs
    ) or any(
        due.schedule.name in names and due.earliest_start_ms <= now_ms
        for node in nodes
        for due in next_backups_on(state, node, now_ms, zones)
    )


def schedule_statuses(
    state: ClusterState, schedule: ScheduleRecord, now_ms: int, zone: tzinfo
) -> Iterator[ScheduledVm]:
    """Yield the backup status of each VM that the schedule covers.

    If the schedule lists a name that matches no VM, that name gets the status MISSING.
    """
    vms = covered_vms(state, schedule)
    yield from (_vm_status(state, schedule, vm, now_ms, zone) for vm in vms)
    for name in set(schedule.spec.vms) - {vm.name for vm in vms}:
        yield ScheduledVm(name=name, state=RunState.MISSING, message=f"there is no VM {name}")


def _vm_status(
    state: ClusterState, schedule: ScheduleRecord, vm: VmRecord, now_ms: int, zone: tzinfo
) -> ScheduledVm:
    run, paused = last_run(state, schedule.name, vm.uuid), schedule.spec.paused
    due_ms = 0 if paused else next_due_ms(schedule, vm, run, now_ms, zone)
    late, unreachable = 0 < due_ms <= now_ms, unreachable_reason(state, vm.node)
    if run is not None and not run.ended_ms and run.node == vm.node and not unreachable:
        run_state = RunState.RUNNING
    elif paused:
        run_state = RunState.PAUSED
    elif run is not None and run.failures:
        run_state = RunState.FAILED
    else:
        run_state = RunState.DUE if late else RunState.WAITING
    retry = next_retry_ms(schedule, run, now_ms, zone) if run_state is RunState.FAILED else 0
    return ScheduledVm(
        name=vm.name,
        node=vm.node,
        state=run_state,
        overdue=late
        and now_ms >= min(due_ms + OVERDUE_AFTER_MS, next_scheduled_ms(schedule, due_ms, zone)),
        due_at_ms=due_ms,
        backup="" if run is None else run.backup,
        backup_at_ms=0 if run is None else run.backup_ms,
        tried_at_ms=0 if run is None else run.began_ms,
        retry_at_ms=retry and max(retry, due_ms),
        failures=0 if run is None else run.failures,
        message=(late and (unreachable or _wait_reason(state, vm)))
        or ("" if run is None else run.message),
    )


def _wait_reason(state: ClusterState, vm: VmRecord) -> str:
    reason = vm_activities.wait_reason(state, vm, Action.BACK_UP)
    return reason or ("the VM is still being created" if vm.state is VmState.CREATING else "")


def _can_back_up(state: ClusterState, vm: VmRecord) -> bool:
    is_created = vm.state is not VmState.CREATING
    return is_created and not vm_activities.obstacle(state, vm, Action.BACK_UP)


def _is_in_future(time_ms: int, now_ms: int) -> bool:
    return time_ms > now_ms + CLOCKS_DIFFER_MS
