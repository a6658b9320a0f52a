"""Types for backup schedules: the spec, the records in the state, and the commands."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, force_setattr

from blixard.model.base import Value
from blixard.model.drill import DrillSchedule
from blixard.model.replicated.records import VmRecord

SCHEDULES_MAX = 100
"""Maximum number of schedules per tenant. The same limit applies to cluster-wide schedules."""
NAMED_VMS_MAX = 1000
TIMES_MAX = 48
EVERY_SECONDS_MIN = 60
EVERY_SECONDS_MAX = 366 * 86400
KEEP_MAX = 10_000
MESSAGE_MAX = 1000


class Retention(Value, frozen=True):
    """Which backups of each VM to keep.

    `last` is the number of most recent backups to keep. `daily` is the number of days for which the
    best backup of the day is kept. Only days that have a backup count. `weekly`, `monthly` and
    `yearly` work in the same way. If all fields are 0, every backup is kept. A `yearly` of 0 is
    omitted.
    """

    last: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    yearly: int | UnsetType = UNSET

    def __post_init__(self) -> None:
        # Rules without `yearly` must equal, and be encoded like, those of earlier versions.
        if self.yearly == 0:
            force_setattr(self, "yearly", UNSET)

    @property
    def summary(self) -> str:
        """The rules as text, such as ``last 2, daily 7``; '' if every backup is kept."""
        return ", ".join(f"{rule} {count}" for rule, count in asdict(self).items() if count)


class BackupScheduleSpec(Value, frozen=True):
    """Which VMs are backed up, to which store, and when.

    A schedule selects the VMs named in `vms`, the VMs that have all the `labels`, or every VM
    (`all_vms`). Backups are due either at intervals of `every_seconds`, or at the times of day in
    `at` (``HH:MM``). `weekdays` restricts those times to certain days, such as ``mon``; empty means
    daily. `time_zone` applies to these times, and to the day boundaries of `keep`. `drill` is UNSET
    for a schedule without restore drills.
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
    drill: DrillSchedule | UnsetType = UNSET


class ScheduleRecord(Value, frozen=True):
    """A schedule in the replicated state. Without a `tenant`, it covers the VMs of all tenants.

    Due times are counted from `since_ms`. `author` is the principal that last set the schedule, in
    encoded form; each backup is authorized as that principal. `uuid` distinguishes the schedule
    from a deleted one of the same name, and is UNSET if the schedule was created before feature
    level 13. `drills_since_ms` is when the drills were turned on or got their interval; UNSET if
    that was before level 21.
    """

    spec: BackupScheduleSpec
    tenant: str = ""
    author: bytes = b""
    revision: int = 1
    since_ms: int = 0
    uuid: str | UnsetType = UNSET
    drills_since_ms: int | UnsetType = UNSET

    @property
    def name(self) -> str:
        """The schedule's name, which is unique in the cluster."""
        return self.spec.name

    def covers(self, vm: VmRecord) -> bool:
        """Return whether the schedule backs up `vm`."""
        spec = self.spec
        if vm.deleting or vm.drill or self.tenant not in {"", vm.owner}:
            return False
        if spec.labels:
            return spec.labels.items() <= vm.spec.labels.items()
        return spec.all_vms or vm.name in spec.vms


class RunRecord(Value, frozen=True):
    """The last run of a schedule for the VM with `uuid`.

    `number` counts the attempts. The last attempt ran on `node`, and its `ended_ms` is 0 while it
    is in progress. `failures` counts the failures since the last backup. `message` explains the
    newest failure, or a problem that followed a successful backup. `backup` is the newest backup,
    whose attempt began at `backup_ms`. `first_ms` is when the first attempt began.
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
    """The state of a schedule for one VM."""

    WAITING = "waiting"  # the next backup is not due yet
    DUE = "due"  # a backup is due, but the node has not started it
    RUNNING = "running"
    FAILED = "failed"  # will be retried
    PAUSED = "paused"
    MISSING = "missing"  # the schedule names a VM that does not exist


class ScheduledVm(Value, frozen=True):
    """The status of a schedule for one VM.

    `due_at_ms` is when the next backup is due, which may be in the past. `retry_at_ms` is when a
    failed backup is retried. `backup` is the newest backup that the schedule took.
    `drill_at_ms` is when the last restore drill with a result began. `drill_problem` says why the
    scheduled drill is overdue; '' if it is not.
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
    drill_at_ms: int = 0
    drill_problem: str = ""


class BackupSchedule(Value, frozen=True):
    """A schedule and the status of each of its VMs, ordered by name.

    `next_at_ms` is the next due time; 0 while the schedule is paused.
    """

    spec: BackupScheduleSpec = BackupScheduleSpec()
    tenant: str = ""
    author: str = ""
    next_at_ms: int = 0
    vms: tuple[ScheduledVm, ...] = ()
    revision: int = 0


class PutSchedule(Value, frozen=True, tag="put_schedule"):
    """Creates a schedule with `uuid`, or replaces the schedule that is at `expect_revision`."""

    spec: BackupScheduleSpec
    tenant: str = ""
    author: bytes = b""
    expect_revision: int = 0
    uuid: str | UnsetType = UNSET


class DropSchedule(Value, frozen=True, tag="drop_schedule"):
    """Deletes a schedule. Its backups are kept."""

    name: str
    expect_revision: int


class BeginRun(Value, frozen=True, tag="begin_run"):
    """Reports that a VM's node starts backup attempt `number` of a schedule.

    The schedule's revision must still be `expect_revision`.
    """

    schedule: str
    uuid: str
    number: int
    expect_revision: int


class EndRun(Value, frozen=True, tag="end_run"):
    """Reports the result of attempt `number`. An empty `backup` means that the attempt failed."""

    schedule: str
    uuid: str
    number: int
    backup: str = ""
    message: str = ""
