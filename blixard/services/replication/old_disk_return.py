"""Returns a VM to an old disk: VmService/RecoverVm with the field `old_disk`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.model.vm_recovery import VmRecovery
from blixard.scheduler.ha.handover import begin_command
from blixard.scheduler.ha.remedies import can_hand_over
from blixard.scheduler.replication.old_disk_return import ReturnPlan, plan_return, require_old_disk
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.disk_checks import request_disk_check
from blixard.services.replication.handover import handed_over
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.old_disk_return import cannot_start

SHUTDOWN_SECONDS = 30
"""How long the guest may take to shut down before it is powered off."""
STOP_SECONDS = 60.0
"""How long the VM's node may take to report the stop. Below the client's time limit."""


async def return_vm(
    ctx: CallContext, vm: VmRecord, request: r.RecoverVmRequest, disk_loss: str | None
) -> VmRecovery:
    """Check the old disk, end the guest, and commit the return. A dry run only checks.

    :param disk_loss: the loss that the VM's node reports; None if that node is unreachable.
    """
    node_ctx, host_is_off = ctx.node_ctx, disk_loss is None
    node = require_old_disk(node_ctx.state, vm, request.old_disk).node
    if request.node not in {"", node}:
        raise invalid("node", f"old disk {request.old_disk} is on node {node}")

    def plan(state: ClusterState, starts: bool | None) -> ReturnPlan:
        if host_is_off and not unreachable_reason(state, vm.node):
            raise BlixardError(Code.FAILED_PRECONDITION, f"node {vm.node} is reachable again")
        body, summary = plan_return(
            state,
            _current(state, vm),
            request.old_disk,
            host_is_off=host_is_off,
            force=request.force,
            starts=starts,
            disk_loss=disk_loss or "",
            tenant=request.tenant,
        )
        notes = summary.notes
        if host_is_off and not request.host_is_off:
            notes = (*notes, f"node {vm.node} is unreachable: the return requires host_is_off")
        return ReturnPlan(body, replace(summary, at_ms=node_ctx.now_ms(), notes=notes))

    # Check everything that could refuse the return before the guest is ended.
    planned = plan(node_ctx.state, None)
    ctx.authorizer.authorize_command(node_ctx, ctx.call, planned.body)
    check = r.CheckVmDisksRequest(name=vm.name, old_disk=request.old_disk)
    if problem := await request_disk_check(node_ctx, node, check):
        raise BlixardError(Code.FAILED_PRECONDITION, problem, field="old_disk")
    if request.dry_run:
        return planned.summary
    async with AsyncExitStack() as stack:
        fenced = _current(node_ctx.state, vm)
        if not host_is_off:
            ended = _guest_ended(ctx, fenced, restarts=planned.body.starts)
            fenced = await stack.enter_async_context(ended)

        def decide(state: ClusterState) -> Decision:
            body, summary = plan(state, planned.body.starts)
            if not host_is_off and body.expect_revision != fenced.revision:
                raise _changed_error(vm)
            return Decision(body=body, memo=msgspec.msgpack.encode(summary))

        outcome = await ctx.commit(decide)
    assert outcome is not None, "a return always proposes a command"
    return msgspec.msgpack.decode(outcome.memo, type=VmRecovery)


@asynccontextmanager
async def _guest_ended(
    ctx: CallContext, vm: VmRecord, *, restarts: bool
) -> AsyncIterator[VmRecord]:
    """Have the VM's reachable node end the guest, and yield the record that the node confirmed.

    :param restarts: whether to start the guest again if the return fails.
    """
    node_ctx = ctx.node_ctx
    if vm.recovering:  # No guest has started on that node.
        yield vm
    elif can_hand_over(node_ctx.state, vm):  # The host's fault may prevent an ordinary stop.
        async with handed_over(ctx, begin_command(node_ctx.state, vm, is_automatic=False)):
            if not (current := _current(node_ctx.state, vm)).is_handed_over:
                raise _not_ended_error(vm)
            yield current
    else:
        stop = ChangeVm(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            spec=vm.spec,
            power=Power.STOPPED,
            stop_timeout_seconds=SHUTDOWN_SECONDS,
            cdrom_sha256=vm.cdrom_sha256 or "",
        )
        if not cannot_start(vm):
            await ctx.commit_preliminary(stop)
        try:
            yield await _confirm_stop(node_ctx, vm)
        except BlixardError:
            if restarts:
                with suppress(BlixardError):  # Refused if anyone has changed the VM since the stop.
                    start = replace(stop, expect_revision=vm.revision + 1, power=Power.RUNNING)
                    await ctx.commit_preliminary(start)
            raise


async def _confirm_stop(node_ctx: NodeContext, vm: VmRecord) -> VmRecord:
    with suppress(TimeoutError):
        async with asyncio.timeout(STOP_SECONDS):
            async for _ in node_ctx.consensus.watch():
                if _current(node_ctx.state, vm).settled:
                    break
    if not cannot_start(stopped := _current(node_ctx.state, vm)):
        raise _not_ended_error(vm)
    # The report is no proof: a stop that has failed also settles the request.
    request = r.CheckVmDisksRequest(name=vm.name, revision=stopped.revision, confirm_off=True)
    await request_disk_check(node_ctx, vm.node, request)
    return stopped


def _current(state: ClusterState, vm: VmRecord) -> VmRecord:
    """Return the VM's newest record. The caller's confirmation covers only one run permit."""
    current = state.vms.get(vm.uuid)
    if current is None or current.permit_epoch != vm.permit_epoch:
        raise _changed_error(vm)
    return current


def _changed_error(vm: VmRecord) -> BlixardError:
    return BlixardError(
        Code.CONFLICT, f"VM {vm.name} changed during the request: check its status and try again"
    )


def _not_ended_error(vm: VmRecord) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"node {vm.node} has not ended the guest of VM {vm.name}: check the VM's status and try "
        "again, or power off that host",
    )
