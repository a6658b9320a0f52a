"""When scheduled backups are due: the real rules of the state, on a clock that the test turns."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.config.time_zones import zone_or_utc
from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.schedule import (
    SCHEDULES_MAX,
    BackupScheduleSpec,
    BeginRun,
    DropSchedule,
    EndRun,
    PutSchedule,
    RunState,
    ScheduledVm,
)
from blixard.scheduler.backup.due import next_backups_on, schedule_statuses
from blixard.state import codec
from blixard.state.apply import apply
from tests.scheduler.backup.test_retention import DAY, HOUR, ms
from tests.state.placement.test_cordons import cluster, record

MINUTE = 60_000


class World:
    """The VM web1 on n1, db1 on n2, and the schedule `s`."""

    def __init__(self, now: str, **spec: Any) -> None:
        self.state, self.now = cluster(record("web1"), record("db1", node="n2")), ms(now)
        self.spec = BackupScheduleSpec(name="s", all_vms=True, time_zone="UTC")
        self.set(**spec)

    def tell(self, body: c.Body, node: str = "n1") -> Code | None:
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=self.now, proposer=node, body=body)
        self.state, outcome = apply(self.state, c.decode(c.encode(command)))
        return outcome.code

    def set(self, **fields: Any) -> None:
        self.spec, old = replace(self.spec, **fields), self.state.schedules.get("s")
        revision = old.revision if old else 0
        assert self.tell(PutSchedule(spec=self.spec, expect_revision=revision)) is None

    def begin(self, number: int = 1, node: str = "n1") -> Code | None:
        revision = self.state.schedules["s"].revision
        body = BeginRun(schedule="s", uuid="web1", number=number, expect_revision=revision)
        return self.tell(body, node)

    def run(self, until: str, *, fails: bool = False) -> list[str]:
        """Do as n1 does; when it began a backup, in UTC."""
        began = []
        while (turns := next_backups_on(self.state, "n1", self.now, zone_or_utc)) and (
            max(self.now, turns[0].earliest_start_ms) <= ms(until)
        ):
            self.now, number = max(self.now, turns[0].earliest_start_ms), turns[0].number
            began.append(f"{datetime.fromtimestamp(self.now / 1000, UTC):%d %H:%M}")
            assert self.begin(number) is None and len(began) < 100
            self.now += 1000
            backup, message = ("", "no room") if fails else (began[-1], "")
            end = EndRun(schedule="s", uuid="web1", number=number, backup=backup, message=message)
            assert self.tell(end) is None
        self.now = ms(until)
        return began

    def stands(self, name: str = "web1") -> ScheduledVm:
        schedule = self.state.schedules["s"]
        found = schedule_statuses(self.state, schedule, self.now, zone_or_utc(self.spec.time_zone))
        return next(one for one in found if one.name == name)


def test_an_interval_begins_at_once_and_does_not_drift() -> None:
    world = World("2026-06-01 10:07", every_seconds=3600)
    assert world.run("2026-06-01 12:30") == ["01 10:07", "01 11:07", "01 12:07"]
    assert world.stands().due_at_ms == ms("2026-06-01 13:07")


def test_a_time_of_day_waits_for_its_first_turn() -> None:
    world = World("2026-06-01 10:00", at=("02:30", "22:00"), weekdays=("mon", "sat"))
    assert world.run("2026-06-08 03:00") == ["01 22:00", "06 02:30", "06 22:00", "08 02:30"]


@pytest.mark.parametrize(
    ("zone", "at", "since", "until", "began"),
    [
        ("Europe/Berlin", "02:30", "03-28", "03-31", ["28 01:30", "29 01:30", "30 00:30"]),
        ("Europe/Berlin", "02:30", "10-24", "10-27", ["24 00:30", "25 00:30", "26 01:30"]),
        ("Europe/Berlin", "02:30 03:30", "03-29", "03-30", ["29 01:30"]),
        # Here the hour before midnight is skipped, and its turn falls into the next day.
        ("America/Nuuk", "23:30", "03-28", "03-31", ["28 01:30", "29 01:30", "30 00:30"]),
    ],
)
def test_summer_time_neither_skips_a_night_nor_doubles_one(
    zone: str, at: str, since: str, until: str, began: list[str]
) -> None:
    world = World(f"2026-{since}", at=tuple(at.split()), time_zone=zone)
    assert world.run(f"2026-{until}") == began


def test_a_node_that_was_off_catches_up_once() -> None:
    world = World("2026-06-01", at=("02:00",))
    world.run("2026-06-01 03:00")
    world.now = ms("2026-06-20 15:00")
    assert (world.stands().state, world.stands().overdue) == (RunState.DUE, True)
    assert world.run("2026-06-21 03:00") == ["20 15:00", "21 02:00"]
    assert (world.stands().state, world.stands().overdue) == (RunState.WAITING, False)


@pytest.mark.parametrize("made", ["2026-06-01", "2036-06-01"])
def test_a_clock_that_ran_ahead_stops_no_backups(made: str) -> None:
    world = World(made, at=("02:00",))
    world.now = ms("2036-06-02 12:00")
    assert world.run("2036-06-02 13:00") == ["02 12:00"]
    world.now = ms("2026-06-03 12:00")
    assert world.run("2026-06-05 03:00") == ["03 12:00", "04 02:00", "05 02:00"]


@pytest.mark.parametrize("made", ["2026-06-01 00:00", "2036-06-01 00:00"])
def test_failures_are_tried_again_less_and_less_often(made: str) -> None:
    world = World(made, every_seconds=86400)
    world.now = ms("2026-06-01")
    began = world.run("2026-06-01 02:00", fails=True)
    assert " ".join(text[3:] for text in began) == "00:00 00:00 00:00 00:02 00:12 00:42 01:42"
    stands = world.stands()
    assert (stands.state, stands.failures, stands.message) == (RunState.FAILED, 7, "no room")
    assert world.run("2026-06-01 23:00") == ["01 02:42"]
    assert (world.stands().failures, world.stands().message) == (0, "")


def test_a_failure_holds_up_no_later_turn() -> None:
    world = World("2026-06-01", every_seconds=300)
    assert world.run("2026-06-01 00:16", fails=True)[-3:] == ["01 00:05", "01 00:10", "01 00:15"]


@pytest.mark.parametrize(("every", "patience"), [(10 * MINUTE, 10 * MINUTE), (7 * DAY, 6 * HOUR)])
def test_overdue_is_the_next_turn_or_six_hours(every: int, patience: int) -> None:
    world = World("2026-06-01", every_seconds=every // 1000)
    world.now += patience - 1
    assert not world.stands("db1").overdue
    world.now += 1
    assert world.stands("db1").overdue


def test_what_falls_into_a_pause_is_not_caught_up() -> None:
    world = World("2026-06-01", at=("02:00",))
    world.run("2026-06-01 03:00")
    world.set(paused=True)
    assert world.run("2026-06-05 12:00") == []
    assert (world.stands().state, world.stands().overdue) == (RunState.PAUSED, False)
    world.set(paused=False)
    assert world.run("2026-06-06 12:00") == ["06 02:00"]


def test_a_name_without_a_vm_is_told_of() -> None:
    world = World("2026-06-01", every_seconds=60, all_vms=False, vms=("db1", "web2"))
    assert world.stands("web2").state is RunState.MISSING
    assert world.run("2026-06-02") == []


def test_an_attempt_is_begun_once_and_by_the_vms_node() -> None:
    world = World("2026-06-01", every_seconds=60)
    assert world.begin(node="n2") is Code.PERMISSION_DENIED
    assert world.begin() is None
    assert (world.begin(), world.begin(2)) == (Code.CONFLICT, Code.CONFLICT)
    assert world.stands().state is RunState.RUNNING
    assert next_backups_on(world.state, "n1", world.now + DAY, zone_or_utc) == []
    assert world.tell(EndRun(schedule="s", uuid="web1", number=2)) is Code.CONFLICT
    assert codec.decode(codec.encode(world.state)).runs == world.state.runs


def test_runs_go_with_their_schedule_store_or_vm() -> None:
    delete = c.DeleteVm(uuid="web1", stop_force=True, stop_timeout_seconds=0)
    for change in (
        lambda world: world.tell(DropSchedule(name="s", expect_revision=1)),
        lambda world: world.set(store="other"),
        lambda world: world.set(all_vms=False, labels={"tier": "db"}),
        lambda world: world.tell(delete) or world.tell(c.RemoveVm(uuid="web1")),
    ):
        world = World("2026-06-01", every_seconds=60)
        world.run("2026-06-01")
        assert world.state.runs
        assert change(world) is None
        assert not world.state.runs


def test_one_tenant_does_not_use_up_the_schedules_of_another() -> None:
    world = World("2026-06-01", every_seconds=60)
    codes = [
        world.tell(PutSchedule(spec=replace(world.spec, name=f"s{number}"), tenant=tenant))
        for number, tenant in enumerate(["acme"] * (SCHEDULES_MAX + 1) + ["lab"])
    ]
    assert codes[-3:] == [None, Code.RESOURCE_EXHAUSTED, None]
