"""The record and the Raft commands of backup operations: backups, restores and restore drills.

One node does the work of a backup operation. The record lets every node show the progress, and
carries a cancellation to the working node.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.drill import DrillResult
from blixard.model.operation import ENDED, OperationKind, OperationState, Progress


class BackupOperationRecord(Value, frozen=True):
    """A backup, restore or drill that `node` runs, on the backup with the ID `backup`.

    `name` is the VM that is backed up, restored or drilled, and `vm` is the UUID of the VM that the
    backup is taken of. `volume` is the volume that the restore of a disk creates. `schedule` is the
    backup schedule that started the operation, if any. The run of an off-site copy has only its
    bucket as `store`, and no VM, tenant or backup.

    A `detached` operation continues without its caller. `request_id` identifies the stored result
    that proves that a restore was committed. `handed_over` means that the VM has migrated to
    `node`, which has not resumed the backup yet. `full` is as in BackupVmRequest.
    """

    id: str
    kind: OperationKind
    node: str
    name: str
    vm: str
    tenant: str
    store: str
    backup: str
    volume: str = ""
    schedule: str = ""
    full: bool = False
    detached: bool = False
    request_id: str = ""
    state: OperationState = OperationState.PREPARING
    message: str = ""
    notes: tuple[str, ...] = ()
    progress: Progress = Progress()
    principal: str = ""
    created_at_ms: int = 0
    since_ms: int = 0
    cancel: bool = False
    handed_over: bool = False
    drill: DrillResult | None = None

    @property
    def ended(self) -> bool:
        """Whether the operation is in a terminal state."""
        return self.state in ENDED


class BeginBackupOperation(Value, frozen=True, tag="begin_backup_operation"):
    """Records an operation that the proposing node runs."""

    operation: BackupOperationRecord


class ReportBackupProgress(Value, frozen=True, tag="report_backup_progress"):
    """Reports how much data an operation has copied."""

    id: str
    progress: Progress


class AdvanceBackupOperation(Value, frozen=True, tag="advance_backup_operation"):
    """Reports an operation's new state. `notes` and `drill` keep their values if they are empty.

    `moved_to` hands a backup over to the node to which its VM has migrated.
    """

    id: str
    state: OperationState
    message: str = ""
    notes: tuple[str, ...] = ()
    progress: Progress | None = None
    drill: DrillResult | None = None
    moved_to: str = ""


class CancelBackupOperation(Value, frozen=True, tag="cancel_backup_operation"):
    """Asks the operation's node to stop the work."""

    id: str


class AbandonBackupOperation(Value, frozen=True, tag="abandon_backup_operation"):
    """Ends an operation whose node is unreachable or has left the cluster."""

    id: str
