"""Types that tell when a VM was last backed up, and whether it will be backed up again."""

from __future__ import annotations

from blixard.model.base import Value


class RecentBackup(Value, frozen=True):
    """A backup that this cluster began at `at_ms`, completed, and has not deleted."""

    id: str = ""
    store: str = ""
    at_ms: int = 0


class BackupCoverage(Value, frozen=True):
    """The backup status of a VM.

    `last` is the newest backup, manual or scheduled; None if the cluster has no record of one.
    `scheduled` is true if a schedule that is not paused selects the VM. `schedules` names those
    schedules, except for the schedules that the caller's tenants cannot see.
    """

    last: RecentBackup | None = None
    scheduled: bool = False
    schedules: tuple[str, ...] = ()
