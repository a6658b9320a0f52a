"""When a scheduled drill that never starts becomes overdue."""

from __future__ import annotations

from datetime import UTC

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.drill import DrillResult, DrillSchedule
from blixard.model.replicated import commands as c
from blixard.model.schedule import BackupScheduleSpec, BeginRun, EndRun, PutSchedule
from blixard.scheduler.backup.overdue_drills import overdue_drills
from blixard.state.apply import apply
from blixard.state.backup.coverage import recent_backups
from blixard.state.backup.drills import with_result
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import BACKUP_COVERAGE_LEVEL
from tests.state.placement.test_cordons import cluster, record

DAY_MS = 86_400_000
SPEC = BackupScheduleSpec(
    name="s", all_vms=True, every_seconds=86400, store="nas", drill=DrillSchedule(7 * 86400)
)


def on_day(day: int, state: ClusterState, *bodies: c.Body) -> ClusterState:
    for body in bodies:
        command = c.Command(level=state.level, at_ms=day * DAY_MS, proposer="n1", body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None, outcome
    return state


def backed_up(spec: BackupScheduleSpec, level: int = BACKUP_COVERAGE_LEVEL) -> ClusterState:
    state = replace(cluster(record("a")), level=level)
    return on_day(1, state, PutSchedule(spec), BeginRun("s", "a", 1, 1), EndRun("s", "a", 1, "b"))


def first_overdue_day(state: ClusterState) -> int | None:
    schedule = state.schedules["s"]
    return next((d for d in range(99) if overdue_drills(state, schedule, d * DAY_MS, UTC)), None)


def test_drill_is_overdue_a_day_after_the_backup_that_was_due_for_it() -> None:
    state, result = backed_up(SPEC), DrillResult(store="nas", passed=True, at_ms=DAY_MS + 1)
    assert first_overdue_day(state) == 3
    assert first_overdue_day(with_result(state, "a", result)) == 9
    assert first_overdue_day(with_result(state, "a", replace(result, store="usb"))) == 3


def test_time_counts_from_when_the_drills_were_turned_on() -> None:
    state = backed_up(replace(SPEC, drill=UNSET))
    assert first_overdue_day(state) is None
    state = on_day(50, state, PutSchedule(SPEC, expect_revision=1))
    state = on_day(60, state, PutSchedule(replace(SPEC, time_zone="UTC"), expect_revision=2))
    assert first_overdue_day(state) == 52
    paused = on_day(70, state, PutSchedule(replace(SPEC, paused=True), expect_revision=3))
    assert first_overdue_day(paused) is None


def test_previous_level_stores_nothing_new_and_still_reports() -> None:
    state = backed_up(SPEC, BACKUP_COVERAGE_LEVEL - 1)
    assert state.vms["a"].recent_backups is state.schedules["s"].drills_since_ms is UNSET
    assert [backup.id for backup in recent_backups(state, state.vms["a"])] == ["b"]
    assert first_overdue_day(state) == 3
