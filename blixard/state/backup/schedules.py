"""Rules for backup schedules and their runs, and their audit descriptions.

A run is the record of a schedule's latest backup attempt for one VM.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import asdict, replace
from rpds import HashTrieMap

from blixard.model.backup_coverage import RecentBackup
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import (
    MESSAGE_MAX,
    SCHEDULES_MAX,
    BackupScheduleSpec,
    BeginRun,
    DropSchedule,
    EndRun,
    PutSchedule,
    RunRecord,
    ScheduleRecord,
)
from blixard.state import notifications
from blixard.state.backup import coverage
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import BACKUP_COVERAGE_LEVEL

RuleResult = tuple[ClusterState, str]

_TIMING_FIELDS = ("every_seconds", "at", "weekdays", "paused", "store")
"""If one of these fields changes, backup times are calculated from the time of that change."""


def last_run(state: ClusterState, schedule: str, uuid: str) -> RunRecord | None:
    """Return the schedule's last run for a VM, or None before the first attempt."""
    return next((run for run in state.runs.get(uuid, ()) if run.schedule == schedule), None)


def covered_vms(state: ClusterState, schedule: ScheduleRecord) -> list[VmRecord]:
    """Return the VMs that a schedule backs up, unordered."""
    named = schedule.spec.vms
    vms = filter(None, map(state.vm, named)) if named else state.visible_vms()
    return [vm for vm in vms if schedule.covers(vm)]


def index_runs(runs: Iterable[RunRecord]) -> HashTrieMap[str, tuple[RunRecord, ...]]:
    """Build the table of runs, keyed by VM UUID and keeping the given order."""
    by_vm: dict[str, tuple[RunRecord, ...]] = {}
    for run in runs:
        by_vm[run.uuid] = (*by_vm.get(run.uuid, ()), run)
    return HashTrieMap(by_vm)


def put(state: ClusterState, command: c.Command, body: PutSchedule) -> RuleResult:
    """Store a schedule, and drop the runs of VMs that it no longer covers.

    If the schedule's store changed, all of its runs are dropped.
    """
    name, old = body.spec.name, state.schedules.get(body.spec.name)
    _check_revision(old, body.expect_revision)
    others = [other for other in state.schedules.values() if other.name != name]
    if sum(other.tenant == body.tenant for other in others) >= SCHEDULES_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"the limit of {SCHEDULES_MAX} schedules is reached: use one schedule for many VMs",
            field="spec.name",
        )
    new = ScheduleRecord(
        spec=body.spec,
        tenant=body.tenant,
        author=body.author,
        revision=body.expect_revision + 1,
        since_ms=command.at_ms,
        uuid=body.uuid if old is None else old.uuid,
    )
    if (drill := new.spec.drill) and command.level >= BACKUP_COVERAGE_LEVEL:
        if old and old.spec.drill and old.spec.drill.every_seconds == drill.every_seconds:
            new = replace(new, drills_since_ms=old.drills_since_ms)
        else:
            new = replace(new, drills_since_ms=command.at_ms)
    if old is not None:
        if all(getattr(old.spec, field) == getattr(new.spec, field) for field in _TIMING_FIELDS):
            new = replace(new, since_ms=old.since_ms)
        same_store = old.spec.store == new.spec.store
        state = _without_runs(state, name, keep=lambda vm: same_store and new.covers(vm))
    return replace(state, schedules=state.schedules.insert(name, new)), name


def drop(state: ClusterState, command: c.Command, body: DropSchedule) -> RuleResult:
    """Remove a schedule and its runs."""
    _check_revision(state.schedules.get(body.name), body.expect_revision)
    state = _without_runs(state, body.name, keep=lambda vm: False)
    return replace(state, schedules=state.schedules.discard(body.name)), body.name


def begin_run(state: ClusterState, command: c.Command, body: BeginRun) -> RuleResult:
    """Record the start of a backup attempt, unless the schedule or its run changed meanwhile."""
    schedule, old = state.schedules.get(body.schedule), last_run(state, body.schedule, body.uuid)
    _check_revision(schedule, body.expect_revision)
    if schedule is None or not schedule.covers(state.vms[body.uuid]):
        raise Refused(Code.CONFLICT, f"schedule {body.schedule} does not include the VM")
    if body.number != (1 if old is None else old.number + 1) or (old and not old.ended_ms):
        raise Refused(Code.CONFLICT, f"attempt {body.number} is out of sequence")
    node, now_ms = command.proposer, command.at_ms
    if old is None:
        run = RunRecord(
            schedule=body.schedule,
            uuid=body.uuid,
            number=1,
            node=node,
            first_ms=now_ms,
            began_ms=now_ms,
        )
    else:
        run = replace(old, number=body.number, node=node, began_ms=now_ms, ended_ms=0)
    return _with_run(state, run), body.uuid


def end_run(state: ClusterState, command: c.Command, body: EndRun) -> RuleResult:
    """Record the result of a backup attempt."""
    run = last_run(state, body.schedule, body.uuid)
    if run is None or run.number != body.number or run.ended_ms:
        raise Refused(Code.CONFLICT, f"attempt {body.number} is not in progress")
    run = replace(run, ended_ms=command.at_ms, message=body.message[:MESSAGE_MAX])
    if body.backup:
        run = replace(run, failures=0, backup=body.backup, backup_ms=run.began_ms)
        # After a crash, the schedule can find a backup whose operation never completed.
        store = state.schedules[run.schedule].spec.store
        state = coverage.with_backup(state, run.uuid, RecentBackup(run.backup, store, run.began_ms))
    else:
        run = replace(run, failures=run.failures + 1)
        if run.failures == 1:  # The retries belong to the same event.
            vm = state.vms[body.uuid]
            state = notifications.with_scheduled_backup_failure(
                state, vm, run.schedule, run.message
            )
    return _with_run(state, run), body.uuid


def put_audit_fields(
    before: ClusterState, command: c.Command, body: PutSchedule
) -> tuple[str, ...]:
    """Return the audit fields: the schedule's settings that changed."""
    old = before.schedules.get(body.spec.name)
    old_values, new_values = (
        _audit_values(BackupScheduleSpec() if old is None else old.spec),
        _audit_values(body.spec),
    )
    changed = (
        f"{name}={new_values[name]}"
        for name in new_values
        if name != "name" and new_values[name] != old_values[name]
    )
    return (*(("created",) if old is None else ()), *changed)


def end_run_audit_fields(before: ClusterState, command: c.Command, body: EndRun) -> tuple[str, ...]:
    """Return the audit fields: the schedule, and the backup that it made or a failure marker."""
    result = f"backup={body.backup}" if body.backup else "failed"
    return f"schedule={body.schedule}", result


def _audit_values(spec: BackupScheduleSpec) -> dict[str, str]:
    fields = asdict(spec) | {
        f"keep_{rule}": count or 0 for rule, count in asdict(spec.keep).items()
    }
    del fields["keep"]
    # The drill's command may be sensitive, so only the interval is audited.
    fields["drill"] = spec.drill.every_seconds if spec.drill else 0
    fields["labels"] = tuple(sorted(map("=".join, spec.labels.items())))
    return {name: _format_value(value) for name, value in fields.items()}


def _format_value(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(value)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _check_revision(schedule: ScheduleRecord | None, expected: int) -> None:
    if (0 if schedule is None else schedule.revision) != expected:
        raise Refused(Code.CONFLICT, "the schedule was changed concurrently")


def _with_run(state: ClusterState, run: RunRecord) -> ClusterState:
    others = (other for other in state.runs.get(run.uuid, ()) if other.schedule != run.schedule)
    runs = tuple(sorted((*others, run), key=lambda other: other.schedule))
    return replace(state, runs=state.runs.insert(run.uuid, runs))


def _without_runs(
    state: ClusterState, schedule: str, *, keep: Callable[[VmRecord], bool]
) -> ClusterState:
    table = state.runs
    for uuid, runs in state.runs.items():
        remaining = tuple(run for run in runs if run.schedule != schedule)
        # The VM may be gone: removing a node leaves the runs of its VMs behind.
        vm = state.vms.get(uuid)
        if len(remaining) < len(runs) and (vm is None or not keep(vm)):
            table = table.insert(uuid, remaining) if remaining else table.remove(uuid)
    return replace(state, runs=table)
