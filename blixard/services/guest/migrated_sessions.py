"""Detects that a guest has migrated while a console, display or guest agent call was open."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from msgspec import UNSET

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.replicated.records import VmRecord
from blixard.services.base.node_context import NodeContext

STATE_WAIT_SECONDS = 10.0
"""How long to wait for the state to record that a guest has migrated."""

_GUEST_ERROR_FIELDS = {"command", "path", "timeout_seconds", "size_bytes", "sha256"}
"""An error about one of these request fields shows that the guest responded and is still here."""


async def wait_until_vm_leaves(node_ctx: NodeContext, uuid: str) -> None:
    """Wait until a local VM has moved to another node or is deleted."""
    async for _ in node_ctx.consensus.watch():
        if _new_node(node_ctx, uuid) is not None:
            return


async def migrated_to(node_ctx: NodeContext, uuid: str) -> str:
    """Return the node to which a guest was live-migrated, or '' if it was not.

    Call this after the connection to the guest has ended. If a live migration is in progress, this
    function waits for its result, because the guest leaves this node before the cluster state
    records the new node.
    """
    async for _ in node_ctx.consensus.watch():
        if (node := _new_node(node_ctx, uuid)) is not None:
            return node if was_live_migration(node_ctx, uuid) else ""
        if not _may_have_migrated(node_ctx, node_ctx.state.vms[uuid]):
            return ""
    return ""


def was_live_migration(node_ctx: NodeContext, uuid: str) -> bool:
    """Return whether the VM's latest migration was live. True if no migration is recorded."""
    last = _latest_migration(node_ctx, uuid)
    return last is None or last.way is MigrationWay.LIVE


@asynccontextmanager
async def migration_errors(
    node_ctx: NodeContext, vm: VmRecord, consequence: str, reason: Reason = Reason.VM_MIGRATED
) -> AsyncIterator[None]:
    """Enclose a guest operation, and replace its error if a live migration caused the failure.

    :param consequence: the part of the message that tells the caller how the migration affected the
        operation, and what to do.
    :param reason: the machine-readable `reason` of the new error.
    """
    try:
        yield
    except BlixardError as error:
        guest_responded = (
            error.field in _GUEST_ERROR_FIELDS or error.code is Code.RESOURCE_EXHAUSTED
        )
        node = ""
        if not guest_responded:
            # Limit the wait for a migration's result, because the migration may take long and may
            # be unrelated to the failure.
            with suppress(TimeoutError):
                async with asyncio.timeout(STATE_WAIT_SECONDS):
                    node = await migrated_to(node_ctx, vm.uuid)
        if not node:
            raise
        # Do not use the code UNAVAILABLE, which would tell the client that a retry is safe.
        raise BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"VM {vm.name} migrated to {node} during the call: {consequence}",
            reason=reason,
        ) from error


def _new_node(node_ctx: NodeContext, uuid: str) -> str | None:
    """Return the other node that now has the VM; '' if it is deleted, None if it is still here."""
    vm = node_ctx.state.vms.get(uuid)
    if vm is None:
        return ""
    return None if vm.node == node_ctx.node else vm.node


def _may_have_migrated(node_ctx: NodeContext, vm: VmRecord) -> bool:
    """Return whether the guest may already run on another node before the state records it."""
    if vm.moving is UNSET:
        return False
    operation = node_ctx.state.operations.get(vm.moving)
    return (
        operation is not None and operation.sending is True and operation.way is MigrationWay.LIVE
    )


def _latest_migration(node_ctx: NodeContext, uuid: str) -> OperationRecord | None:
    migrations = [
        operation for operation in node_ctx.state.operations.values() if operation.vm == uuid
    ]
    return max(migrations, key=lambda operation: operation.created_at_ms, default=None)
