"""Requests and replies of BackupScheduleService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.schedule import BackupSchedule, BackupScheduleSpec
from blixard.model.vm_backup import VmBackup


class SetBackupScheduleRequest(Value, frozen=True):
    """`update_mask` names what counts of `spec`, and the rest stays; without one, all counts.

    A new schedule has the VMs of `tenant`; without one, those of the caller's own or, where that
    acts for all, of every tenant.
    """

    spec: BackupScheduleSpec = BackupScheduleSpec()
    update_mask: tuple[str, ...] = ()
    tenant: str = ""
    dry_run: bool = False


class GetBackupScheduleRequest(Value, frozen=True):
    name: str = ""


class DeleteBackupScheduleRequest(Value, frozen=True):
    name: str = ""


class BackupScheduleReply(Value, frozen=True):
    """`schedule` is None where it is gone."""

    changed: bool = False
    schedule: BackupSchedule | None = None
    warnings: tuple[str, ...] = ()


class ListBackupSchedulesRequest(Value, frozen=True):
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListBackupSchedulesReply(Value, frozen=True):
    schedules: tuple[BackupSchedule, ...] = ()
    next_page_token: str = ""


class PruneBackupScheduleRequest(Value, frozen=True):
    """`node` opens the store; empty: the one that is asked."""

    name: str = ""
    node: str = ""
    dry_run: bool = False


class RetainedBackup(Value, frozen=True):
    """A backup, and the rules that keep it; none where it goes."""

    backup: VmBackup = VmBackup()
    kept_by: tuple[str, ...] = ()


class PruneBackupScheduleReply(Value, frozen=True):
    """`backups` are the schedule's as they were, VM by VM, the oldest first."""

    backups: tuple[RetainedBackup, ...] = ()
    freed_bytes: int = 0
    warnings: tuple[str, ...] = ()
