"""Takes a backup as an operation, which follows the VM if the VM migrates."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.backup.create import BackupResult, VmMigratedError, take_backup
from blixard.reconcile.backup.operations import OperationRun
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.outcomes import raise_if_refused


def backup_record(vm: VmRecord, store: str, backup_id: str) -> BackupOperationRecord:
    """Return the record of a backup's operation, without an ID."""
    return BackupOperationRecord(
        id="",
        kind=OperationKind.BACKUP_VM,
        node=vm.node,
        name=vm.name,
        vm=vm.uuid,
        tenant=vm.owner,
        store=store,
        backup=backup_id,
    )


async def run_backup(
    ports: BackupPorts,
    record: BackupOperationRecord,
    run: OperationRun[BackupResult],
    commit: Callable[[Body], Awaitable[object]] | None = None,
) -> BackupResult:
    """Record the operation and take the backup. For `commit`, see `OperationRun.begin`.

    :raises BlixardError: as `take_backup`.
    """
    await run.begin(record, commit)
    try:
        result = await take_backup(
            ports,
            record.vm,
            store=record.store,
            backup_id=record.backup,
            full=record.full,
            schedule=record.schedule,
            progress=run.on_progress,
        )
    except VmMigratedError as moved:
        message = f"the VM has migrated to {moved.node}, which takes the backup"
        if record.schedule:  # the schedule starts a new attempt on that node
            run.end_with(OperationState.CANCELLED, message)
        else:
            run.end_with(OperationState.PREPARING, message, moved_to=moved.node)
        raise
    backup, run.notes = result
    run.on_progress(backup.read_bytes, backup.read_bytes)
    if record.detached:  # otherwise the caller or the schedule writes the audit record
        note = NoteVmBackups("taken", backup.store, backup.name, backup.tenant, (backup.id,))
        raise_if_refused(await ports.propose(note))
    return result
