"""Types for off-site copies of backup stores: the spec, the record in the state, the commands."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.schedule import Retention

OFFSITE_COPIES_MAX = 100
EVERY_SECONDS_DEFAULT = 3600
LOCK_DAYS_MAX = 3650
RATE_MIB_MAX = 100_000


class OffsiteCopySpec(Value, frozen=True):
    """How the backups of `store` are copied to the bucket `name`.

    `name` is a name from the setting backup.buckets. `node` is the node that copies; if it is
    empty, any node that has the store and the bucket does. `keep` selects the backups of each VM
    that the bucket holds, with days in UTC. With `lock_days`, each run ensures that object lock
    protects those backups for at least that many further days. `rate_mib` limits uploads, in MiB/s;
    0 means no limit. With `cluster_state`, each run also stores a backup of the cluster state.
    """

    name: str = ""
    store: str = ""
    node: str = ""
    every_seconds: int = 0
    keep: Retention = Retention()
    lock_days: int = 0
    rate_mib: int = 0
    cluster_state: bool = False
    paused: bool = False


class OffsiteResult(Value, frozen=True):
    """What a successful run did.

    `backups` is the number of backups in the bucket afterwards. `locked_until_ms` is when the lock
    of the kept backups ends; 0 without object lock.
    """

    backups: int = 0
    copied_backups: int = 0
    deleted_backups: int = 0
    uploaded_bytes: int = 0
    freed_bytes: int = 0
    locked_until_ms: int = 0


class OffsiteRun(Value, frozen=True):
    """The last run of an off-site copy.

    `number` counts the runs, and is 0 before the first. `ended_ms` is 0 during a run. `failures`
    counts the failed runs since the last success, and `message` explains the newest failure.
    `succeeded_ms` is when the last successful run began, and `result` is what that run did. If
    that run was requested during the run before it, `result` includes the work of both.
    """

    number: int = 0
    node: str = ""
    began_ms: int = 0
    ended_ms: int = 0
    failures: int = 0
    message: str = ""
    succeeded_ms: int = 0
    result: OffsiteResult = OffsiteResult()

    @property
    def is_running(self) -> bool:
        """Whether the run has begun and has no result yet."""
        return bool(self.number) and not self.ended_ms


class OffsiteCopyRecord(Value, frozen=True):
    """An off-site copy in the replicated state.

    `since_ms` is when the copy was created or resumed. `requested_ms` is when a change or a caller
    asked for a run that has not begun yet; otherwise 0. `awaited` is the result of the run
    during which the next run was requested. `author` is the encoded principal that last changed
    the copy; each deletion is authorized as that principal.
    """

    spec: OffsiteCopySpec
    revision: int = 1
    since_ms: int = 0
    requested_ms: int = 0
    run: OffsiteRun = OffsiteRun()
    awaited: OffsiteResult | UnsetType = UNSET
    author: bytes | UnsetType = UNSET


class OffsiteState(StrEnum):
    """The state of an off-site copy."""

    WAITING = "waiting"  # the next run is not due yet
    DUE = "due"  # a run is due, but no node has started it
    RUNNING = "running"
    FAILED = "failed"  # will be retried
    PAUSED = "paused"


class OffsiteCopy(Value, frozen=True):
    """An off-site copy and its status. `next_at_ms` is 0 during a run and while it is paused.

    `operation` is the ID of the current run's operation, if any.
    """

    spec: OffsiteCopySpec = OffsiteCopySpec()
    state: OffsiteState = OffsiteState.WAITING
    overdue: bool = False
    next_at_ms: int = 0
    run: OffsiteRun = OffsiteRun()
    revision: int = 0
    operation: str = ""


class PutOffsiteCopy(Value, frozen=True, tag="put_offsite_copy"):
    """Creates an off-site copy, or replaces the spec that is at `expect_revision`."""

    spec: OffsiteCopySpec
    expect_revision: int = 0
    author: bytes | UnsetType = UNSET


class DropOffsiteCopy(Value, frozen=True, tag="drop_offsite_copy"):
    """Deletes an off-site copy. The bucket keeps its backups."""

    name: str


class RequestOffsiteRun(Value, frozen=True, tag="request_offsite_run"):
    """Makes the next run of an off-site copy due."""

    name: str


class BeginOffsiteRun(Value, frozen=True, tag="begin_offsite_run"):
    """Gives run `number` to the proposing node, if the spec is still at `expect_revision`."""

    name: str
    number: int
    expect_revision: int


class EndOffsiteRun(Value, frozen=True, tag="end_offsite_run"):
    """Reports the end of run `number`.

    A failed run has a `message`, a successful run has a `result`, and a run that was cancelled has
    neither.
    """

    name: str
    number: int
    result: OffsiteResult | None = None
    message: str = ""
