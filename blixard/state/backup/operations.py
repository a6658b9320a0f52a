"""Rules for backup operations (backups, restores and restore drills), and their audit records."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from blixard.model.backup_coverage import RecentBackup
from blixard.model.errors import Code, Reason
from blixard.model.operation import ENDED, OperationKind, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import (
    AbandonBackupOperation,
    AdvanceBackupOperation,
    BackupOperationRecord,
    BeginBackupOperation,
    CancelBackupOperation,
    ReportBackupProgress,
)
from blixard.state.backup import coverage, drills, events
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.outcome import Refused
from blixard.state.replay_levels import OFFSITE_OPERATIONS_LEVEL

RuleResult = tuple[ClusterState, str]
_S = OperationState

FINISHED_RETAINED = 500
"""The number of finished backup operations to retain."""
OFFSITE_RUNS_RETAINED = 48
"""How many of those may be off-site runs, which would otherwise displace the backups and drills."""


def oldest_first(state: ClusterState) -> list[BackupOperationRecord]:
    """Return all backup operations in the order in which they began."""
    return sorted(state.backup_operations.values(), key=lambda op: (op.created_at_ms, op.id))


def begin(state: ClusterState, command: c.Command, body: BeginBackupOperation) -> RuleResult:
    """Add an operation, and drop the oldest finished operations beyond `FINISHED_RETAINED`."""
    new, table = body.operation, state.backup_operations
    if new.id in table or new.id in state.operations:
        raise Refused(Code.CONFLICT, f"operation ID {new.id} is already in use: try again")
    finished = [operation for operation in oldest_first(state) if operation.ended]
    if new.kind is OperationKind.OFFSITE_COPY:
        if state.level < OFFSITE_OPERATIONS_LEVEL:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"not all nodes support feature level {OFFSITE_OPERATIONS_LEVEL}: install this "
                "version on each node first",
            )
        for old in [run for run in finished if run.kind is new.kind][: 1 - OFFSITE_RUNS_RETAINED]:
            finished.remove(old)
            table = table.remove(old.id)
    for old in finished[: max(0, len(finished) - FINISHED_RETAINED + 1)]:
        table = table.remove(old.id)
    new = replace(
        new,
        node=command.proposer,
        principal=new.principal or command.principal,
        created_at_ms=state.clock_ms,
        since_ms=state.clock_ms,
    )
    return replace(state, backup_operations=table.insert(new.id, new)), new.id


def report_progress(
    state: ClusterState, command: c.Command, body: ReportBackupProgress
) -> RuleResult:
    """Record the progress. The first report moves the operation to TRANSFERRING."""
    operation = replace(_require_running(state, body.id), progress=body.progress)
    if operation.state is _S.PREPARING:
        operation = replace(operation, state=_S.TRANSFERRING, since_ms=state.clock_ms)
    return _put(state, operation), operation.id


def advance(state: ClusterState, command: c.Command, body: AdvanceBackupOperation) -> RuleResult:
    """Record an operation's new state.

    COMPLETING is the point of no return: a cancellation either precedes that state and prevents it,
    or is refused.
    """
    old = _require_running(state, body.id)
    if old.cancel and body.state is _S.COMPLETING:
        raise Refused(Code.FAILED_PRECONDITION, f"operation {old.id} was cancelled")
    new = replace(
        old,
        notes=body.notes or old.notes,
        progress=body.progress or old.progress,
        drill=body.drill or old.drill,
        node=body.moved_to or old.node,
        handed_over=bool(body.moved_to),
    )
    if body.drill is not None and not drills.is_of_former_tenant(state, old):
        state = drills.with_result(state, old.vm, body.drill)
        if not body.drill.passed:
            state = events.with_failed_drill(state, old, body.drill)
    return _enter(state, new, body.state, body.message), new.id


def cancel(state: ClusterState, command: c.Command, body: CancelBackupOperation) -> RuleResult:
    """Request cancellation, unless the operation is past its point of no return."""
    operation = _require(state, body.id)
    if operation.ended or operation.state is _S.COMPLETING:
        why = f"operation {operation.id} is {operation.state}: it is too late to cancel"
        raise Refused(Code.FAILED_PRECONDITION, why, field="id")
    return _put(state, replace(operation, cancel=True)), operation.id


def abandon(state: ClusterState, command: c.Command, body: AbandonBackupOperation) -> RuleResult:
    """End an operation whose node cannot report. If that node returns, the node stops the work."""
    operation = _require_running(state, body.id)
    if not (reason := absence_reason(state, operation.node)):
        raise Refused(Code.CONFLICT, f"node {operation.node} is reachable")
    end = _S.CANCELLED if operation.cancel else _S.FAILED
    return _enter(state, operation, end, reason), operation.id


def absence_reason(state: ClusterState, node: str) -> str:
    """Return why a node cannot report on its operations, or '' if it can."""
    if node not in state.nodes:
        return f"node {node} was removed from the cluster"
    return unreachable_reason(state, node)


def check_proposer(state: ClusterState, command: c.Command, body: Any) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for a report about another node's operation.
    """
    operation = _require_running(state, body.id)
    if operation.node != command.proposer:
        why = f"operation {operation.id} runs on {operation.node}, not on {command.proposer}"
        raise Refused(Code.PERMISSION_DENIED, why)


def audit_resource(before: ClusterState, body: Any) -> str:
    """Return the resource name of an operation's VM, or '' if the command is not audited.

    A backup or a restore that succeeds has an audit record of its own, and so has each attempt of a
    backup schedule. Only the steps that those records do not show are audited here.
    """
    if isinstance(body, BeginBackupOperation):
        return f"vm/{body.operation.name}" if body.operation.detached else ""
    if (operation := before.backup_operations.get(body.id)) is None:
        return ""
    if operation.kind is OperationKind.OFFSITE_COPY:  # the end of the run has its own record
        return "" if isinstance(body, AdvanceBackupOperation) else f"offsite-copy/{operation.store}"
    if isinstance(body, AdvanceBackupOperation):
        has_own_record = operation.kind is not OperationKind.DRILL_BACKUP and (
            body.state is _S.COMPLETED or operation.schedule
        )
        if body.state not in ENDED or has_own_record:
            return ""
    return f"vm/{operation.name}"


def audit_fields(before: ClusterState, command: c.Command, body: Any) -> tuple[str, ...]:
    """Return the audit fields: the operation, its backup, and what happens to the operation."""
    if isinstance(body, BeginBackupOperation):
        operation = body.operation
        event = f"state={operation.state.value}" if operation.ended else "started"
    else:
        operation = before.backup_operations[body.id]
        event = "cancelled" if isinstance(body, CancelBackupOperation) else "abandoned"
    if isinstance(body, AdvanceBackupOperation):
        event = f"state={body.state.value}"
    return (
        f"operation={operation.id}",
        f"kind={operation.kind.value}",
        f"store={operation.store}",
        f"backup={operation.backup}",
        event,
    )


def _enter(
    state: ClusterState, operation: BackupOperationRecord, new_state: OperationState, message: str
) -> ClusterState:
    """Return the cluster state with the operation in `new_state`."""
    if new_state in ENDED and operation.state is _S.COMPLETING:
        new_state, message = _settled_end(state, operation) or (new_state, message)
    if new_state is _S.COMPLETING or new_state in ENDED:
        # Deleting the VM here, and not in the drill's own code, also covers a crashed drill.
        state = drills.without_temporary_vm(state, operation)
    since_ms = operation.since_ms if new_state is operation.state else state.clock_ms
    operation = replace(operation, state=new_state, message=message, since_ms=since_ms)
    if new_state is _S.FAILED:
        state = events.with_failed_backup(state, operation)
    if new_state is _S.COMPLETED and operation.kind is OperationKind.BACKUP_VM:
        backup = RecentBackup(operation.backup, operation.store, operation.created_at_ms)
        state = coverage.with_backup(state, operation.vm, backup)
    return _put(state, operation)


def _settled_end(
    state: ClusterState, operation: BackupOperationRecord
) -> tuple[OperationState, str] | None:
    """Return the end of an operation whose result is already in the state, or None.

    That result holds even if the operation's node crashed before it could report the end.
    """
    if operation.drill is not None:
        return (_S.COMPLETED if operation.drill.passed else _S.FAILED), operation.drill.message
    result = state.results.get(operation.request_id)
    return (_S.COMPLETED, "") if result is not None and result.outcome.code is None else None


def _put(state: ClusterState, operation: BackupOperationRecord) -> ClusterState:
    return replace(state, backup_operations=state.backup_operations.insert(operation.id, operation))


def _require(state: ClusterState, operation_id: str) -> BackupOperationRecord:
    if (operation := state.backup_operations.get(operation_id)) is None:
        raise Refused(
            Code.NOT_FOUND,
            f"there is no operation {operation_id}",
            field="id",
            reason=Reason.OPERATION_NOT_FOUND,
        )
    return operation


def _require_running(state: ClusterState, operation_id: str) -> BackupOperationRecord:
    operation = _require(state, operation_id)
    if operation.ended:
        raise Refused(Code.CONFLICT, f"operation {operation.id} is already {operation.state}")
    return operation
