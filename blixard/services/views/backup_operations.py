"""Builds the API views of backups, restores and drills as operations. Does no I/O."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import Operation
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.vm_backup import VmBackup
from blixard.state.backup.drills import results_of
from blixard.state.cluster import ClusterState


def backup_operation_view(record: BackupOperationRecord) -> Operation:
    """Return the view of a backup operation. Its node is the view's `source`."""
    progress = replace(record.progress, bytes_per_second=0) if record.ended else record.progress
    bytes_left, rate = progress.bytes_total - progress.bytes_done, progress.bytes_per_second
    return Operation(
        id=record.id,
        kind=record.kind,
        state=record.state,
        name=record.name,
        source=record.node,
        message=record.message,
        notes=record.notes,
        progress=progress,
        seconds_left=-(-bytes_left // rate) if rate and bytes_left > 0 else 0,
        principal=record.principal,
        created_at_ms=record.created_at_ms,
        since_ms=record.since_ms,
        cancelling=record.cancel and not record.ended,
        tenant=record.tenant,
        store=record.store,
        backup=record.backup,
        volume=record.volume,
        schedule=record.schedule,
        drill=record.drill,
    )


def listed_backup(state: ClusterState, backup: VmBackup) -> VmBackup:
    """Return the backup with the result of its latest drill, if that result is retained.

    A good verdict is omitted, because playbooks compare a listed backup with the backup as taken.
    """
    matching = (
        result
        for result in results_of(state, backup.uuid)
        if (result.store, result.backup) == (backup.store, backup.id)
    )
    verdict = UNSET if backup.verdict and backup.verdict.is_good else backup.verdict
    return replace(backup, drill=next(matching, UNSET), verdict=verdict)
