"""Prepares the source for a migration onto a replica, or falls back to copying complete disks.

If the target has a replica of the VM's disks, the source sends only the blocks that changed since
the replica was last updated. The source first *splits* the disks: it puts those blocks into
separate, temporary files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    MigrationWay,
    OperationRecord,
    OperationState,
    ReplicaPlanRecord,
)
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.migration.onto_replica import measure_changes, split_source
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.migration.target import advance_migration
from blixard.reconcile.vm.migration_files import restore_source

_log = structlog.get_logger(__name__)


class SourceChanges:
    """The two steps that precede sending: `check`, and then `split`.

    Each step returns False if the migration attempt must end without sending. If the target has
    prepared for a full copy, nothing is measured or split.

    :param operation: returns the newest known record of the migration.
    """

    def __init__(
        self, ports: MigrationPorts, vm: VmRecord, operation: Callable[[], OperationRecord]
    ) -> None:
        self._ports = ports
        self._vm = vm
        self._operation = operation
        self._plan: ReplicaPlanRecord | None = None

    async def check(self) -> bool:
        """Undo the split of an earlier attempt, and check that dirty bitmaps cover the changes."""
        await restore_source(self._ports.vms, self._vm)
        plan = self._operation().replica
        if plan is UNSET or not plan.since:
            return True
        try:
            size = await measure_changes(self._ports.vms, self._vm, plan.since)
        except BlixardError as error:
            await self._change_to_full_copy(error)
            return False
        self._plan = replace(plan, changed_bytes=size)
        return True

    async def split(self, wait_for_abort: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        """Split the disks. The split is cancelled if `wait_for_abort` returns first."""
        if self._plan is None:
            return True
        work = split_source(self._ports.vms, self._vm, self._plan, self._ports.now_ms())
        splitting = spawn(work, name="split", on_failure=lambda error: None)
        waiting = spawn(wait_for_abort(), name="split", on_failure=lambda error: None)
        try:
            await asyncio.wait({splitting, waiting}, return_when=asyncio.FIRST_COMPLETED)
            if not splitting.done():
                waiting.result()
                return False
            plan = splitting.result()
        except BlixardError as error:
            if self._operation().way is MigrationWay.RESTART:
                # Do not fall back to a full copy, because the guest is already shut down and would
                # stay off during the additional attempt.
                raise
            await self._change_to_full_copy(error)
            return False
        finally:
            await cancel_and_wait_all([splitting, waiting])
        # After the migration, the source's disks become the VM's new replica. Commit the plan that
        # describes this replica before sending. If the daemon restarts, the new process may
        # complete the migration, and knows only what was committed.
        operation = self._operation()
        return await advance_migration(self._ports, operation, operation.state, replica=plan)

    async def _change_to_full_copy(self, error: BlixardError) -> None:
        """Have the target prepare empty disks for a full copy.

        If `error` is transient, raise `error` instead, so that a retry can still use the replica.
        """
        if error.code in {Code.UNAVAILABLE, Code.CONFLICT}:
            raise error
        _log.warning("cannot migrate onto the replica", vm=self._vm.name, error=error.message)
        await restore_source(self._ports.vms, self._vm)
        plan = ReplicaPlanRecord(reason=error.message)
        await advance_migration(
            self._ports, self._operation(), OperationState.PREPARING, replica=plan
        )
