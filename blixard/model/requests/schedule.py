"""Requests and replies of BackupScheduleService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.schedule import BackupSchedule, BackupScheduleSpec
from blixard.model.vm_backup import VmBackup


class SetBackupScheduleRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; if it is empty, all fields apply.

    A new schedule covers the VMs of `tenant`. If `tenant` is empty, the schedule covers the
    caller's own tenant, or all tenants for a caller who is not restricted to tenants.
    """

    spec: BackupScheduleSpec = BackupScheduleSpec()
    update_mask: tuple[str, ...] = ()
    tenant: str = ""
    dry_run: bool = False
    expect_revision: int = 0
    create_only: bool = False


class GetBackupScheduleRequest(Value, frozen=True):
    name: str = ""


class DeleteBackupScheduleRequest(Value, frozen=True):
    name: str = ""
    tenant: str = ""


class BackupScheduleReply(Value, frozen=True):
    """`schedule` is None after a deletion."""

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
    """`node` is the node that opens the backup store; empty means the receiving node."""

    name: str = ""
    node: str = ""
    dry_run: bool = False
    tenant: str = ""


class RetainedBackup(Value, frozen=True):
    """A backup and the retention rules that keep it. If no rule does, the backup is deleted."""

    backup: VmBackup = VmBackup()
    kept_by: tuple[str, ...] = ()


class PruneBackupScheduleReply(Value, frozen=True):
    """`backups` are the schedule's backups before pruning, grouped by VM, oldest first."""

    backups: tuple[RetainedBackup, ...] = ()
    freed_bytes: int = 0
    warnings: tuple[str, ...] = ()
