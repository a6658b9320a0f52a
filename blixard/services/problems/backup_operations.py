"""Finds the restore drills, backups and restores that have failed. Pure.

Each failure is exactly one entry. A schedule's backups and drills have lasting entries instead.
"""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.operation import OperationKind, OperationState
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.scheduler.backup.restore_advice import copy_name
from blixard.services.problems.facts import Facts
from blixard.services.problems.operations import FAILURE_SHOWN_MS
from blixard.state.backup.drills import failure_remedy, is_of_former_tenant
from blixard.state.backup.operations import oldest_first

_TITLES = {
    OperationKind.BACKUP_VM: "the backup of VM {0.name}",
    OperationKind.RESTORE_VM: "the restore of VM {0.name}",
    OperationKind.RESTORE_DISK: "the restore of volume {0.volume}",
    OperationKind.DRILL_BACKUP: "the restore drill of VM {0.name}",
}


def failed_drills(facts: Facts) -> Iterator[Problem]:
    """Report each VM whose latest drill has shown that a backup does not work."""
    for uuid, history in facts.state.drills.items():
        vm, result = facts.state.vms.get(uuid), history.results[-1]
        if result.passed or vm is None or vm.deleting or facts.state.vm(vm.name) is None:
            continue
        if history.tenant and history.tenant != vm.owner:
            continue
        yield Problem(
            kind=ProblemKind.DRILL_FAILED,
            subject=f"vm/{vm.name}",
            severity=Severity.CRITICAL,
            summary=f"a backup of VM {vm.name} has failed its restore drill",
            detail=f"backup {result.backup}: {result.message}",
            remedy=failure_remedy(vm.name, result, copy_name(facts.state, vm)),
            tenant=vm.owner,
        )


def recent_failures(facts: Facts) -> Iterator[Problem]:
    """Report the operations that failed in the last hour, and have not been repeated since."""
    latest = {
        _TITLES[found.kind].format(found): found
        for found in oldest_first(facts.state)
        if found.kind is not OperationKind.OFFSITE_COPY  # the copy has its own entry
    }
    for title, operation in latest.items():
        is_recent = facts.now_ms - operation.since_ms < FAILURE_SHOWN_MS
        has_failed = operation.state is OperationState.FAILED
        if has_failed and is_recent and not _has_other_entry(facts, operation):
            yield Problem(
                kind=ProblemKind.OPERATION_FAILED,
                subject=f"operation/{operation.id}",
                severity=Severity.WARNING,
                summary=f"{title} has failed",
                detail=operation.message,
                remedy=f"remove the cause that 'blixard operation show {operation.id}' gives, and "
                "repeat the operation",
                tenant=operation.tenant,
            )


def _has_other_entry(facts: Facts, operation: BackupOperationRecord) -> bool:
    if operation.kind is OperationKind.BACKUP_VM:
        return bool(operation.schedule)
    if is_of_former_tenant(facts.state, operation):
        return False
    is_overdue_drill = operation.schedule in facts.state.schedules
    return (operation.drill is not None or is_overdue_drill) and operation.vm in facts.state.vms
