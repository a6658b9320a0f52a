"""When scheduled backups are due, using the real state machine and a simulated clock."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.config.time_zones import zone_or_utc
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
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

    def apply_command(self, body: c.Body, node: str = "n1") -> Code | None:
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=self.now, proposer=node, body=body)
        self.state, outcome = apply(self.state, c.decode(c.encode(command)))
        return outcome.code

    def set(self, **fields: Any) -> None:
        self.spec, old = replace(self.spec, **fields), self.state.schedules.get("s")
        revision = old.revision if old else 0
        assert self.apply_command(PutSchedule(spec=self.spec, expect_revision=revision)) is None

    def begin(self, number: int = 1, node: str = "n1") -> Code | None:
        revision = self.state.schedules["s"].revision
        body = BeginRun(schedule="s", uuid="web1", number=number, expect_revision=revision)
        return self.apply_command(body, node)

    def run(self, until: str, *, fails: bool = False) -> list[str]:
        """Run the backups of n1 until the given time, and return their UTC start times."""
        start_times = []
        while (upcoming := next_backups_on(self.state, "n1", self.now, zone_or_utc)) and (
            max(self.now, upcoming[0].earliest_start_ms) <= ms(until)
        ):
            self.now, number = max(self.now, upcoming[0].earliest_start_ms), upcoming[0].number
            start_times.append(f"{datetime.fromtimestamp(self.now / 1000, UTC):%d %H:%M}")
            assert self.begin(number) is None and len(start_times) < 100
            self.now += 1000
            backup, message = ("", "no room") if fails else (start_times[-1], "")
            end = EndRun(schedule="s", uuid="web1", number=number, backup=backup, message=message)
            assert self.apply_command(end) is None
        self.now = ms(until)
        return start_times

    def status(self, name: str = "web1") -> ScheduledVm:
        schedule = self.state.schedules["s"]
        found = schedule_statuses(self.state, schedule, self.now, zone_or_utc(self.spec.time_zone))
        return next(item for item in found if item.name == name)


def test_interval_starts_immediately_and_does_not_drift() -> None:
    world = World("2026-06-01 10:07", every_seconds=3600)
    assert world.run("2026-06-01 12:30") == ["01 10:07", "01 11:07", "01 12:07"]
    assert world.status().due_at_ms == ms("2026-06-01 13:07")


def test_time_of_day_schedule_waits_for_its_first_slot() -> None:
    world = World("2026-06-01 10:00", at=("02:30", "22:00"), weekdays=("mon", "sat"))
    assert world.run("2026-06-08 03:00") == ["01 22:00", "06 02:30", "06 22:00", "08 02:30"]


@pytest.mark.parametrize(
    ("zone", "at", "since", "until", "start_times"),
    [
        ("Europe/Berlin", "02:30", "03-28", "03-31", ["28 01:30", "29 01:30", "30 00:30"]),
        ("Europe/Berlin", "02:30", "10-24", "10-27", ["24 00:30", "25 00:30", "26 01:30"]),
        ("Europe/Berlin", "02:30 03:30", "03-29", "03-30", ["29 01:30"]),
        # Here the hour before midnight is skipped, so the slot moves to the next day.
        ("America/Nuuk", "23:30", "03-28", "03-31", ["28 01:30", "29 01:30", "30 00:30"]),
    ],
)
def test_daylight_saving_time_neither_skips_nor_repeats_a_backup(
    zone: str, at: str, since: str, until: str, start_times: list[str]
) -> None:
    world = World(f"2026-{since}", at=tuple(at.split()), time_zone=zone)
    assert world.run(f"2026-{until}") == start_times


def test_newly_labelled_vm_is_backed_up_at_once_unless_it_is_new() -> None:
    for created, expected in (("2026-06-01", ["01 10:00"]), ("2026-06-01 09:00", [])):
        world = World("2026-06-01", at=("02:00",), all_vms=False, labels={"tier": "db"})
        assert world.run("2026-06-01 10:00") == []
        vm = world.state.vms["web1"]
        vm = replace(vm, spec=replace(vm.spec, labels={"tier": "db"}), created_at_ms=ms(created))
        world.state = replace(world.state, vms=world.state.vms.insert("web1", vm))
        assert world.run("2026-06-01 11:00") == expected


def test_a_node_that_was_off_catches_up_once() -> None:
    world = World("2026-06-01", at=("02:00",))
    world.run("2026-06-01 03:00")
    world.now = ms("2026-06-20 15:00")
    assert (world.status().state, world.status().overdue) == (RunState.DUE, True)
    assert world.run("2026-06-21 03:00") == ["20 15:00", "21 02:00"]
    assert (world.status().state, world.status().overdue) == (RunState.WAITING, False)


@pytest.mark.parametrize("created", ["2026-06-01", "2036-06-01"])
def test_clock_that_was_ahead_does_not_stop_backups(created: str) -> None:
    world = World(created, at=("02:00",))
    world.now = ms("2036-06-02 12:00")
    assert world.run("2036-06-02 13:00") == ["02 12:00"]
    world.now = ms("2026-06-03 12:00")
    assert world.run("2026-06-05 03:00") == ["03 12:00", "04 02:00", "05 02:00"]


@pytest.mark.parametrize("created", ["2026-06-01 00:00", "2036-06-01 00:00"])
def test_failures_are_retried_with_backoff(created: str) -> None:
    world = World(created, every_seconds=86400)
    world.now = ms("2026-06-01")
    start_times = world.run("2026-06-01 02:00", fails=True)
    assert " ".join(text[3:] for text in start_times) == "00:00 00:00 00:00 00:02 00:12 00:42 01:42"
    status = world.status()
    assert (status.state, status.failures, status.message) == (RunState.FAILED, 7, "no room")
    assert world.run("2026-06-01 23:00") == ["01 02:42"]
    assert (world.status().failures, world.status().message) == (0, "")


def test_failure_does_not_delay_later_slots() -> None:
    world = World("2026-06-01", every_seconds=300)
    assert world.run("2026-06-01 00:16", fails=True)[-3:] == ["01 00:05", "01 00:10", "01 00:15"]


@pytest.mark.parametrize(("every", "grace"), [(10 * MINUTE, 10 * MINUTE), (7 * DAY, 6 * HOUR)])
def test_backup_is_overdue_after_one_interval_or_six_hours(every: int, grace: int) -> None:
    world = World("2026-06-01", every_seconds=every // 1000)
    world.now += grace - 1
    assert not world.status("db1").overdue
    world.now += 1
    assert world.status("db1").overdue


def test_slots_during_a_pause_are_skipped() -> None:
    world = World("2026-06-01", at=("02:00",))
    world.run("2026-06-01 03:00")
    world.set(paused=True)
    assert world.run("2026-06-05 12:00") == []
    assert (world.status().state, world.status().overdue) == (RunState.PAUSED, False)
    world.set(paused=False)
    assert world.run("2026-06-06 12:00") == ["06 02:00"]


def test_name_without_a_vm_is_reported_as_missing() -> None:
    world = World("2026-06-01", every_seconds=60, all_vms=False, vms=("db1", "web2"))
    assert world.status("web2").state is RunState.MISSING
    assert world.run("2026-06-02") == []


def test_run_is_started_once_and_only_by_the_node_of_the_vm() -> None:
    world = World("2026-06-01", every_seconds=60)
    assert world.begin(node="n2") is Code.PERMISSION_DENIED
    assert world.begin() is None
    assert (world.begin(), world.begin(2)) == (Code.CONFLICT, Code.CONFLICT)
    assert world.status().state is RunState.RUNNING
    assert next_backups_on(world.state, "n1", world.now + DAY, zone_or_utc) == []
    assert world.apply_command(EndRun(schedule="s", uuid="web1", number=2)) is Code.CONFLICT
    assert codec.decode(codec.encode(world.state)).runs == world.state.runs


def test_runs_are_removed_with_their_schedule_store_or_vm() -> None:
    delete = c.DeleteVm(uuid="web1", stop_force=True, stop_timeout_seconds=0)
    for change in (
        lambda world: world.apply_command(DropSchedule(name="s", expect_revision=1)),
        lambda world: world.set(store="other"),
        lambda world: world.set(all_vms=False, labels={"tier": "db"}),
        lambda world: world.apply_command(delete) or world.apply_command(c.RemoveVm(uuid="web1")),
    ):
        world = World("2026-06-01", every_seconds=60)
        world.run("2026-06-01")
        assert world.state.runs
        assert change(world) is None
        assert not world.state.runs


def test_one_tenant_does_not_use_up_the_schedules_of_another() -> None:
    world = World("2026-06-01", every_seconds=60)
    codes = [
        world.apply_command(PutSchedule(spec=replace(world.spec, name=f"s{number}"), tenant=tenant))
        for number, tenant in enumerate(["acme"] * (SCHEDULES_MAX + 1) + ["lab"])
    ]
    assert codes[-3:] == [None, Code.RESOURCE_EXHAUSTED, None]


def test_due_vm_that_is_being_created_says_so() -> None:
    world = World("2025-01-01 12:00", every_seconds=3600)
    web1 = replace(world.state.vm("web1"), report=VmReport())
    world.state = replace(world.state, vms=world.state.vms.insert(web1.uuid, web1))
    world.now += HOUR
    status = world.status()
    assert (status.state, status.message) == (RunState.DUE, "the VM is still being created")
