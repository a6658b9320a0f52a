"""Computes the IDs of scheduled backups, and decides which backups a schedule owns. Pure.

A backup's manifest records only the schedule's name, and a name can be reused. The schedule's UUID
cannot be added to the manifest, because another version that shares the backup store rejects
unknown fields. The UUID therefore goes into the backup's ID: the last six hex digits are a hash of
the schedule's UUID, the VM's UUID and the rest of the ID.
"""

from __future__ import annotations

import hashlib

from msgspec import UNSET

from blixard.model.schedule import RunRecord, ScheduleRecord
from blixard.model.vm_backup import VmBackup, backup_id

_TAG_DIGITS = 6


def scheduled_backup_id(cluster_id: str, schedule: ScheduleRecord, run: RunRecord) -> str:
    """Return the backup ID for one attempt of a schedule. Every node computes the same ID."""
    if schedule.uuid is UNSET:
        return backup_id(run.began_ms, f"{cluster_id} {run.schedule} {run.uuid} {run.number}")
    time, _, digits = backup_id(run.began_ms, f"{schedule.uuid} {run.uuid}").rpartition("-")
    # The attempt number is added instead of hashed, so that two attempts within one second never
    # get the same ID.
    prefix = f"{time}-{(int(digits, 16) + run.number) % 256:02x}"
    return prefix + _tag(schedule.uuid, run.uuid, prefix)


def is_owned_by_schedule(cluster_id: str, schedule: ScheduleRecord, backup: VmBackup) -> bool:
    """Return whether this schedule took the backup. Only then does its retention policy apply."""
    if (backup.schedule, backup.cluster_id) != (schedule.name, cluster_id):
        return False
    if schedule.tenant not in {"", backup.tenant}:
        return False
    prefix, tag = backup.id[:-_TAG_DIGITS], backup.id[-_TAG_DIGITS:]
    return schedule.uuid is UNSET or tag == _tag(schedule.uuid, backup.uuid, prefix)


def _tag(schedule_uuid: str, vm_uuid: str, prefix: str) -> str:
    return hashlib.sha256(f"{schedule_uuid} {vm_uuid} {prefix}".encode()).hexdigest()[:_TAG_DIGITS]
