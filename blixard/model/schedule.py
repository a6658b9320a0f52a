"""Schedules of backups: what is said of one, what the state keeps, and its commands."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.record import VmRecord

SCHEDULES_LEVEL = 12
"""The command level from which the state keeps schedules of backups, and how each last went."""
SCHEDULES_MAX = 100
"""Of one tenant; so many again may be the whole cluster's."""
NAMED_VMS_MAX = 1000
TIMES_MAX = 48
EVERY_SECONDS_MIN = 60
EVERY_SECONDS_MAX = 366 * 86400
KEEP_MAX = 10_000
MESSAGE_MAX = 1000


class Retention(Value, frozen=True):
    """Which backups of each VM stay: the `last` ones, and the newest of each of so many days, weeks
    and months that have any. Where all are 0, every backup stays.
    """

    last: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0


class BackupScheduleSpec(Value, frozen=True):
    """Which VMs are backed up, where to and when.

    The VMs are those in `vms`, or those with all `labels`, or `all_vms`. Their turn comes
    `every_seconds`, or `at` times of day (``HH:MM``) on `weekdays` (``mon``; none: each day).
    `time_zone` counts for these, and for where the days of `keep` begin.
    """

    name: str = ""
    vms: tuple[str, ...] = ()
    labels: dict[str, str] = {}
    all_vms: bool = False
    store: str = ""
    every_seconds: int = 0
    at: tuple[str, ...] = ()
    weekdays: tuple[str, ...] = ()
    time_zone: str = ""
    keep: Retention = Retention()
    paused: bool = False


class ScheduleRecord(Value, frozen=True):
    """A schedule in the replicated state. Without a `tenant` it has the VMs of all.

    Its turns count from `since_ms`. `author` is who set it last, as Principal.told has it: policies
    judge each of its backups as theirs. `uuid` tells it from a deleted schedule with the same name;
    a schedule created before feature level 13 has none.
    """

    spec: BackupScheduleSpec
    tenant: str = ""
    author: bytes = b""
    revision: int = 1
    since_ms: int = 0
    uuid: str | UnsetType = UNSET

    @property
    def name(self) -> str:
        """What it is known by, in the whole cluster."""
        return self.spec.name

    def covers(self, vm: VmRecord) -> bool:
        """Whether it backs that VM up."""
        spec = self.spec
        if vm.deleting or self.tenant not in {"", vm.owner}:
            return False
        if spec.labels:
            return spec.labels.items() <= vm.spec.labels.items()
        return spec.all_vms or vm.name in spec.vms


class RunRecord(Value, frozen=True):
    """How a schedule last went for the VM with `uuid`.

    `number` counts the attempts; the last one was on `node`, and has no `ended_ms` while it is
    under way. `failures` are those since the last backup, and `message` says why the newest failed,
    or what went wrong after its backup. `backup` is the newest that was taken, by an attempt that
    began at `backup_ms`. `first_ms` is when the very first one began.
    """

    schedule: str
    uuid: str
    number: int
    node: str
    first_ms: int
    began_ms: int
    ended_ms: int = 0
    failures: int = 0
    message: str = ""
    backup: str = ""
    backup_ms: int = 0


class RunState(StrEnum):
    """Where a schedule stands with one VM."""

    WAITING = "waiting"  # for its next turn
    DUE = "due"  # its turn has come, and its node has not begun
    RUNNING = "running"
    FAILED = "failed"  # and it is tried again
    PAUSED = "paused"
    MISSING = "missing"  # the schedule names a VM that is not there


class ScheduledVm(Value, frozen=True):
    """How a schedule stands with one VM. `due_at_ms` is the turn that has no backup yet, past or to
    come; `retry_at_ms` when a failed one is tried again. `backup` is the newest that it took.
    """

    name: str = ""
    node: str = ""
    state: RunState = RunState.WAITING
    overdue: bool = False
    due_at_ms: int = 0
    backup: str = ""
    backup_at_ms: int = 0
    tried_at_ms: int = 0
    retry_at_ms: int = 0
    failures: int = 0
    message: str = ""


class BackupSchedule(Value, frozen=True):
    """A schedule, and how it stands with each of its VMs, by name. `next_at_ms` is its next turn, 0
    while it is paused.
    """

    spec: BackupScheduleSpec = BackupScheduleSpec()
    tenant: str = ""
    author: str = ""
    next_at_ms: int = 0
    vms: tuple[ScheduledVm, ...] = ()


class PutSchedule(Value, frozen=True, tag="put_schedule"):
    """Makes a schedule, or replaces the one that has `expect_revision`. `uuid` is for a new one."""

    spec: BackupScheduleSpec
    tenant: str = ""
    author: bytes = b""
    expect_revision: int = 0
    uuid: str | UnsetType = UNSET


class DropSchedule(Value, frozen=True, tag="drop_schedule"):
    """Forgets a schedule. Its backups stay."""

    name: str
    expect_revision: int


class BeginRun(Value, frozen=True, tag="begin_run"):
    """A VM's node begins attempt `number` of a schedule, which it saw at `expect_revision`."""

    schedule: str
    uuid: str
    number: int
    expect_revision: int


class EndRun(Value, frozen=True, tag="end_run"):
    """A VM's node says how attempt `number` went: it failed where there is no `backup`."""

    schedule: str
    uuid: str
    number: int
    backup: str = ""
    message: str = ""
