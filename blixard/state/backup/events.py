"""Raises the notifications for failed backups and failed restore drills.

Each failure is one message: the event replaces the message of the problem that the failure causes.
Other failed operations have no event of their own, and are announced as problems.
"""

from __future__ import annotations

from blixard.model.drill import DrillResult
from blixard.model.notification import Event, EventType
from blixard.model.operation import OperationKind
from blixard.model.problem import ProblemKind, Severity
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.state import notifications
from blixard.state.backup.drills import failure_remedy
from blixard.state.cluster import ClusterState


def with_failed_backup(state: ClusterState, operation: BackupOperationRecord) -> ClusterState:
    """Raise the event for a failed backup, unless a schedule started the backup and reports it."""
    vm = state.vms.get(operation.vm)
    if operation.kind is not OperationKind.BACKUP_VM or operation.schedule or vm is None:
        return state
    covered = (ProblemKind.OPERATION_FAILED, f"operation/{operation.id}")
    return notifications.raise_event(
        state, notifications.backup_failed(vm, operation.message), [covered], unless_queued=True
    )


def with_failed_drill(
    state: ClusterState, operation: BackupOperationRecord, result: DrillResult
) -> ClusterState:
    """Raise the event for a failed drill, also if the VM's previous drill had failed too."""
    vm = state.vms.get(operation.vm)
    name = operation.name if vm is None else vm.name
    event = Event(
        type=EventType.DRILL_FAILED,
        subject=f"vm/{name}",
        severity=Severity.CRITICAL,
        summary=f"a backup of VM {name} has failed its restore drill",
        detail=f"backup {result.backup}: {result.message}",
        remedy=failure_remedy(name, result),
        node=operation.node,
        tenant=operation.tenant,
    )
    covered = (
        (ProblemKind.OPERATION_FAILED, f"operation/{operation.id}")
        if vm is None
        else (ProblemKind.DRILL_FAILED, event.subject)
    )
    return notifications.raise_event(state, event, [covered])
