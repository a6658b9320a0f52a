"""When an off-site copy runs, on which node, and how long its locks last."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.offsite import OffsiteCopyRecord, OffsiteCopySpec, OffsiteRun, OffsiteState
from blixard.model.schedule import Retention
from blixard.scheduler.backup import offsite
from tests.services.problems.world import World

HOUR_MS = 3_600_000
NOW_MS = 1_800_000_000_000
SPEC = OffsiteCopySpec(name="offsite", store="nas", every_seconds=3600)
SUCCESS = OffsiteRun(number=1, node="n1", began_ms=NOW_MS, ended_ms=NOW_MS + 9, succeeded_ms=NOW_MS)
RECORD = OffsiteCopyRecord(spec=SPEC, since_ms=NOW_MS, run=SUCCESS)


def starts(record: OffsiteCopyRecord) -> list[int | None]:
    state = World().state
    return [offsite.start_ms_on(state, record, node) for node in ("n1", "n2")]


def test_the_node_of_a_successful_run_goes_first_and_that_of_a_failed_run_last() -> None:
    assert starts(RECORD) == [NOW_MS + HOUR_MS, NOW_MS + HOUR_MS + offsite.HEAD_START_MS]
    retry_ms = SUCCESS.ended_ms + 2 * offsite.FIRST_RETRY_MS
    failed = replace(RECORD, run=replace(SUCCESS, failures=2))
    assert starts(failed) == [retry_ms + offsite.HEAD_START_MS, retry_ms]
    assert starts(replace(RECORD, spec=replace(SPEC, node="n2"))) == [None, NOW_MS + HOUR_MS]


def test_a_run_is_taken_over_only_from_a_node_that_is_gone() -> None:
    running = replace(SUCCESS, ended_ms=0)
    assert starts(replace(RECORD, run=running)) == [None, None]
    abandoned = replace(RECORD, run=replace(running, node="removed"))
    assert starts(abandoned) == [NOW_MS, NOW_MS]
    paused = replace(abandoned, spec=replace(SPEC, paused=True))
    assert (starts(paused)[0], starts(replace(paused, requested_ms=1))[0]) == (None, NOW_MS)


def test_a_paused_copy_runs_only_on_request_and_is_never_overdue() -> None:
    paused = replace(RECORD, spec=replace(SPEC, paused=True))
    assert starts(paused) == [None, None]
    assert starts(replace(paused, requested_ms=NOW_MS + 10))[0] == NOW_MS + 10
    status = offsite.offsite_status(paused, NOW_MS + 99 * HOUR_MS)
    assert (status.state, status.overdue) == (OffsiteState.PAUSED, False)


def test_a_copy_is_overdue_six_hours_after_a_run_was_due() -> None:
    hours = (6, 7)
    overdue = [offsite.offsite_status(RECORD, NOW_MS + n * HOUR_MS).overdue for n in hours]
    assert overdue == [False, True]


@pytest.mark.parametrize(("days", "step_days"), [(1, 1), (13, 1), (30, 4), (365, 52)])
def test_a_lock_lasts_at_least_its_days_and_rarely_changes(days: int, step_days: int) -> None:
    times = [NOW_MS + hour * HOUR_MS for hour in range(24 * step_days)]
    locks = [offsite.lock_until(days, now_ms) for now_ms in times]
    for now_ms, until in zip(times, locks, strict=True):
        assert days <= (until - now_ms / 1000) / offsite.DAY_SECONDS < days + step_days
    assert len(set(locks)) <= 2


def test_retention_takes_the_time_from_the_id() -> None:
    ids = [f"202612{day}-{hour}0000-5f3a9c01" for day in (28, 29, 30) for hour in (10, 20)]
    invalid = "99999999-999999-5f3a9c01"
    kept = offsite.retained_ids([*ids, invalid], Retention(daily=2), NOW_MS, damaged={ids[-1]})
    assert kept == {ids[3], ids[4], ids[5]}


def test_the_newer_of_two_backups_in_one_second_is_kept() -> None:
    older, newer = "20270131-020000-ffffffff", "20270131-020000-00000000"
    second_ms = offsite.time_of(older)
    exact_ms = {older: second_ms + 100, newer: second_ms + 900}
    kept = offsite.retained_ids(exact_ms, Retention(last=1), second_ms + 1000, exact_ms=exact_ms)
    assert kept == {newer}
