"""Fails a VM over at an operator's request while its node is reachable, but cannot run it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.handover import BeginHandover, CancelHandover
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import VmRecovery
from blixard.scheduler.ha.handover import begin_command
from blixard.scheduler.replication.failover import FailoverPlan, plan_failover
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.newer_backups import newer_backup_note, newest_backup
from blixard.state.cluster import ClusterState

CONFIRM_SECONDS = 40.0
"""How long the VM's node may take to end the guest. Below `HaTimings.handover_timeout_ms`."""


async def hand_over(ctx: CallContext, vm: VmRecord, request: r.RecoverVmRequest) -> VmRecovery:
    """Have the VM's node end the guest, and fail the VM over. A dry run only plans."""
    node_ctx = ctx.node_ctx
    begin = begin_command(node_ctx.state, vm, is_automatic=False)
    backup = await newest_backup(node_ctx, vm) if vm.has_copy else None

    def plan(state: ClusterState, current: VmRecord) -> FailoverPlan:
        body, summary = plan_failover(
            state,
            current,
            node=request.node,
            host_is_off=False,
            force=request.force,
            stays_off=False,
            is_handed_over=True,
        )
        notes = (begin.reason, *summary.notes)
        if backup and backup.created_at_ms > summary.copy_at_ms and not summary.off_since:
            notes = (*notes, newer_backup_note(current, backup))
        return FailoverPlan(body, replace(summary, at_ms=node_ctx.now_ms(), notes=notes))

    def decide(state: ClusterState) -> Decision:
        current = state.vms.get(vm.uuid)
        if current is None or not current.is_handed_over:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"node {vm.node} has not confirmed that the guest of VM {vm.name} has ended: check "
                "the VM's status and try again, or power off that host",
            )
        body, summary = plan(state, current)
        return Decision(body=body, memo=msgspec.msgpack.encode(summary))

    # Check everything that could refuse the failover before the guest is ended.
    planned = plan(node_ctx.state, vm)
    ctx.authorizer.authorize_command(node_ctx, ctx.call, planned.body)
    ctx.dry_run(begin)
    if request.dry_run:
        return planned.summary
    async with handed_over(ctx, begin):
        outcome = await ctx.commit(decide)
    assert outcome is not None, "a failover always proposes a command"
    return msgspec.msgpack.decode(outcome.memo, type=VmRecovery)


@asynccontextmanager
async def handed_over(ctx: CallContext, begin: BeginHandover) -> AsyncIterator[None]:
    """Begin a handover and wait a limited time for its confirmation. An error cancels it."""
    await ctx.commit_preliminary(begin)
    try:
        await _wait_for_confirmation(ctx.node_ctx, begin.uuid)
        yield
    except BlixardError:
        with suppress(BlixardError):  # The leader cancels an abandoned handover too.
            await ctx.commit_preliminary(CancelHandover(uuid=begin.uuid, id=begin.expect_revision))
        raise


async def _wait_for_confirmation(node_ctx: NodeContext, uuid: str) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(CONFIRM_SECONDS):
            async for _ in node_ctx.consensus.watch():
                vm = node_ctx.state.vms.get(uuid)
                if vm is None or vm.current_handover is None or vm.is_handed_over:
                    return
