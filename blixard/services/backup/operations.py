"""Connects the calls that back up and restore to their operations."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, NamedTuple, TypeVar

from blixard.images.blobs.verify import ProgressListener
from blixard.model import requests as r
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.operations import OperationRun, follow, until_begun
from blixard.services.base.context import CallContext

ItemT = TypeVar("ItemT", r.BackupVmProgress, r.RestoreVmProgress, r.RestoreVmDiskProgress)


class RestoreSteps(NamedTuple):
    """How a restore reports to its operation.

    `begin` follows the validation of the request. `before_commit` precedes the command that records
    the restore, and raises BlixardError if the operation was cancelled. `is_cancelled` returns
    whether an operator has cancelled the operation.
    """

    begin: Callable[[], Awaitable[None]]
    progress: ProgressListener
    before_commit: Callable[[], Awaitable[None]]
    is_cancelled: Callable[[], bool]

    @classmethod
    def of(
        cls, ctx: CallContext, run: OperationRun[Any], record: BackupOperationRecord
    ) -> RestoreSteps:
        """Return the steps that report to `run`, whose operation is `record`."""
        begin = partial(run.begin, record, ctx.commit_preliminary)

        def is_cancelled() -> bool:
            current = ctx.node_ctx.state_machine.state.backup_operations.get(run.id)
            return bool(current and current.cancel)

        return cls(
            begin, run.on_progress, partial(run.advance, OperationState.COMPLETING), is_cancelled
        )


def call_key(ctx: CallContext) -> str:
    """Return the key under which a retry of the call finds the call's running work."""
    return f"{ctx.call.request_id} {ctx.digest()}"


def restore_record(
    ctx: CallContext, kind: OperationKind, backup: VmBackup, *, name: str, tenant: str
) -> BackupOperationRecord:
    """Return the record, without an ID, of an operation that reads a backup."""
    return BackupOperationRecord(
        id="",
        kind=kind,
        node=ctx.node_ctx.node,
        name=name,
        vm=backup.uuid,
        tenant=tenant,
        store=backup.store,
        backup=backup.id,
        detached=getattr(ctx.call.request, "detach", False),
        request_id=ctx.call.request_id,
    )


async def progress_items(
    run: OperationRun[Any], item: Callable[..., ItemT], *, detach: bool
) -> AsyncGenerator[ItemT, None]:
    """Yield the progress of a run until its task has ended.

    With `detach`, the first item has the operation's ID, so that the caller can leave at once.
    """
    if detach:
        await until_begun(run)
        yield item(operation=run.operation)
    async with aclosing(follow(run)) as updates:
        async for done_bytes, total_bytes in updates:
            yield item(done_bytes=done_bytes, total_bytes=total_bytes, operation=run.operation)
