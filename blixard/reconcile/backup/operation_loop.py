"""Acts on the backup operations in the state, so that every operation comes to an end.

The loop stops this node's work when its operation is cancelled, and resumes a backup whose VM has
migrated here. The loop also ends the operations that a restart or a dead node has left behind.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated.backup_operations import (
    AbandonBackupOperation,
    AdvanceBackupOperation,
    BackupOperationRecord,
)
from blixard.model.replicated.commands import Body
from blixard.reconcile.backup.backup_operation import run_backup
from blixard.reconcile.backup.create import BackupResult
from blixard.reconcile.backup.operations import OperationRun, interrupted_message
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.backup.quota import within_quota
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import Activity, Fate, NodeAction
from blixard.state.activities.traits import TRAITS
from blixard.state.backup.operations import absence_reason
from blixard.state.catch_up_status import is_catching_up
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since

CHECK_SECONDS = 1.0
"""How often the operations are checked while any is unfinished."""
ABANDON_AFTER_MS = 120_000
"""How long a node may be unreachable before its operations fail.

A backup needs no quorum while it copies, so a brief partition should not discard hours of work.
"""
_ACTIVITIES = {OperationKind.BACKUP_VM: Activity.BACKUP, OperationKind.DRILL_BACKUP: Activity.DRILL}


def abandoned(state: ClusterState, now_ms: int) -> Iterator[BackupOperationRecord]:
    """Yield the unfinished operations whose node is no longer worth waiting for."""
    for operation in state.backup_operations.values():
        if not operation.ended and absence_reason(state, operation.node):
            absent_ms = now_ms - unreachable_since(state, operation.node)
            if operation.cancel or absent_ms >= ABANDON_AFTER_MS:
                yield operation


class OperationLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: BackupPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports, self._on_failure = ports, on_failure
        self._operations = ports.operations
        self._tasks: list[asyncio.Task[None]] = []
        self._is_shutting_down = False

    def start(self) -> None:
        """Start the loop. The consensus engine must have started and the backend must be open."""
        # A proposal can hang without a quorum, which must not delay the stopping of work.
        for work in (self._control_work(), self._end_operations()):
            self._tasks.append(spawn(work, name="backup operations", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop and all operations of this node."""
        await cancel_and_wait_all(self._tasks)
        await self._operations.close()

    def begin_shutdown(self) -> None:
        """Cancel the work that a host shutdown cancels, now and later. This needs no quorum."""
        self._is_shutting_down = True
        self._stop_unwanted_work()

    async def _control_work(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().backup_operations, state().cordons)):
            self._stop_unwanted_work()
            self._resume_backups()

    def _stop_unwanted_work(self) -> None:
        for run in self._operations.runs.values():
            if operation := self._ports.state().backup_operations.get(run.id):
                self._stop_if_unwanted(run, operation)

    def _stop_if_unwanted(
        self, run: OperationRun[object], operation: BackupOperationRecord
    ) -> None:
        if operation.cancel:
            run.cancel()
        elif operation.ended and run.ending is None:
            message = f"operation {operation.id} has {operation.state}: {operation.message}"
            error = BlixardError(Code.FAILED_PRECONDITION, message)
            run.stop(operation.state, operation.message, error)
        elif operation.drill is None and (reason := self._cancellation_reason(operation)):
            run.cancel(reason)

    def _cancellation_reason(self, operation: BackupOperationRecord) -> str:
        activity = _ACTIVITIES.get(operation.kind)
        if self._is_shutting_down and activity and TRAITS[activity].at_shutdown is Fate.CANCELLED:
            return f"the host of node {operation.node} was shut down"
        if activity is Activity.DRILL:
            return node_activities.blocker(self._ports.state(), operation.node, NodeAction.DRILL)
        return ""

    def _resume_backups(self) -> None:
        if is_catching_up(self._ports.state(), self._ports.node):
            return  # The VM may have other disks or another tenant by now. The operation fails.
        for operation in list(self._operations.unattended()):
            if operation.handed_over and operation.id not in self._operations.endings:
                self._operations.start(operation.backup, partial(self._resume, operation))

    async def _resume(
        self, operation: BackupOperationRecord, run: OperationRun[BackupResult]
    ) -> BackupResult:
        if (vm := self._ports.state().vms.get(operation.vm)) is None:
            raise BlixardError(Code.NOT_FOUND, "the VM was deleted before its backup completed")
        async with within_quota(self._ports, vm, operation.store, operation.backup):
            return await run_backup(self._ports, operation, run)

    async def _end_operations(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().backup_operations,)):
            while any(not operation.ended for operation in state().backup_operations.values()):
                self._resume_backups()
                for command in self._due_endings():
                    with suppress(BlixardError):  # the command is due again at the next check
                        await self._ports.propose(command)
                await asyncio.sleep(CHECK_SECONDS)
            self._operations.endings.clear()

    def _due_endings(self) -> list[Body]:
        ports, endings = self._ports, self._operations.endings
        unattended = {operation.id for operation in self._operations.unattended()}
        for recorded in endings.keys() - unattended:
            del endings[recorded]
        interrupted = partial(
            AdvanceBackupOperation,
            state=OperationState.FAILED,
            message=interrupted_message(ports.node),
        )
        return [
            *(endings.get(key) or interrupted(id=key) for key in sorted(unattended)),
            *(
                AbandonBackupOperation(operation.id)
                for operation in abandoned(ports.state(), ports.now_ms())
                if operation.node != ports.node
            ),
        ]
