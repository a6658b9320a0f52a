"""Declares the RPCs for backups, restores, backup schedules and off-site copies."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.recovery_point import SEARCH_SECONDS_MAX
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import NETWORKS, VM_NAME, line
from blixard.model.vm_backup import BACKUP_ID, BACKUP_IDS, DROPPED_LABELS, FILE_PATH
from blixard.services.backup import (
    jobs,
    listing,
    offsite,
    recovery_points,
    schedules,
    service,
    single_files,
)
from blixard.services.backup.drill import DrillService
from blixard.services.backup.restore import RestoreService
from blixard.services.backup.restore_firmware import check_restore_target
from blixard.services.backup.restore_volume import VolumeRestoreService
from blixard.services.base.pages import PAGE_RULES
from blixard.services.base.rpc import Rpc, bound
from blixard.services.validation import drills as drill_checks
from blixard.services.validation import offsite as offsite_checks
from blixard.services.validation import schedules as schedule_checks
from blixard.services.validation.fields import NAME, NEW_POWER, NODE, OWNER, seconds

STORE_NAME_MAX = 128
_STORE = {"store": line(STORE_NAME_MAX)}
_BACKUP_FILTER = {"name": optional(VM_NAME), **_STORE, **NODE}
_FILE = {
    **_BACKUP_FILTER,
    **NAME,
    "backup": optional(BACKUP_ID),
    "disk": optional(VM_NAME),
    "path": optional(FILE_PATH),
}


RPCS = (
    Rpc(r.BackupVmRequest, service.backup_vm, {**NAME, **_STORE}),
    Rpc(r.ListVmBackupsRequest, listing.list_vm_backups, {**_BACKUP_FILTER, **OWNER, **PAGE_RULES}),
    Rpc(
        r.ListRecoveryPointsRequest,
        recovery_points.list_recovery_points,
        {**NAME, **NODE, "timeout_seconds": seconds(SEARCH_SECONDS_MAX)},
    ),
    Rpc(
        r.VerifyVmBackupsRequest,
        service.verify_vm_backups,
        {**_BACKUP_FILTER, "backups": BACKUP_IDS},
    ),
    Rpc(
        r.DeleteVmBackupsRequest,
        service.delete_vm_backups,
        {**_BACKUP_FILTER, "backups": BACKUP_IDS},
    ),
    Rpc(r.ListBackupJobsRequest, jobs.list_backup_jobs, {"name": optional(VM_NAME), **NODE}),
    Rpc(r.ListVmBackupStoresRequest, service.list_vm_backup_stores, NODE),
    Rpc(r.InitVmBackupStoreRequest, service.init_vm_backup_store, {**_STORE, **NODE}),
    Rpc(
        r.RestoreVmRequest,
        bound(RestoreService, lambda s: s.restore_vm),
        {
            **_BACKUP_FILTER,
            **NAME,
            **OWNER,
            "backup": optional(BACKUP_ID),
            "from_node": optional(VM_NAME),
            "new_name": optional(VM_NAME),
            "networks": NETWORKS,
            "power": NEW_POWER,
            "new_labels": v.SPEC["labels"],
            "drop_labels": DROPPED_LABELS,
            "pool": optional(VM_NAME),
        },
    ),
    Rpc(
        r.RestoreVmDiskRequest,
        bound(VolumeRestoreService, lambda s: s.restore_vm_disk),
        {
            **_BACKUP_FILTER,
            **NAME,
            **OWNER,
            "pool": optional(VM_NAME),
            "backup": optional(BACKUP_ID),
            "disk": optional(VM_NAME),
            "volume": optional(VM_NAME),
        },
        check=check_restore_target,
    ),
    Rpc(
        r.DrillVmBackupRequest,
        bound(DrillService, lambda s: s.drill_vm_backup),
        {
            **_BACKUP_FILTER,
            **NAME,
            **drill_checks.CHECKS,
            "backup": optional(BACKUP_ID),
            "pool": optional(VM_NAME),
        },
    ),
    Rpc(r.BrowseVmBackupRequest, single_files.browse_vm_backup, _FILE),
    Rpc(r.ReadVmBackupFileRequest, single_files.read_vm_backup_file, _FILE),
    Rpc(
        r.SetOffsiteCopyRequest,
        offsite.set_offsite_copy,
        {"spec": offsite_checks.OFFSITE_COPY, "update_mask": offsite_checks.MASK},
    ),
    Rpc(r.ListOffsiteCopiesRequest, offsite.list_offsite_copies),
    Rpc(r.StartOffsiteCopyRequest, offsite.start_offsite_copy, NAME),
    Rpc(r.DeleteOffsiteCopyRequest, offsite.delete_offsite_copy, NAME),
    Rpc(
        r.SetBackupScheduleRequest,
        schedules.set_backup_schedule,
        {**OWNER, "spec": schedule_checks.SCHEDULE, "update_mask": schedule_checks.MASK},
    ),
    Rpc(r.GetBackupScheduleRequest, schedules.get_backup_schedule, NAME),
    Rpc(r.ListBackupSchedulesRequest, schedules.list_backup_schedules, {**OWNER, **PAGE_RULES}),
    Rpc(r.DeleteBackupScheduleRequest, schedules.delete_backup_schedule, NAME | OWNER),
    Rpc(
        r.PruneBackupScheduleRequest,
        schedules.prune_backup_schedule,
        {"name": VM_NAME, **NODE, **OWNER},
    ),
)
