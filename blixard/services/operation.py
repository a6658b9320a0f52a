"""OperationService, and the moves of VMs that it tells of."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncGenerator
from contextlib import suppress

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation, OperationRecord, Progress
from blixard.model.record import VmRecord
from blixard.scheduler.moves import Move, plan_move
from blixard.scheduler.placement import FORBIDDEN
from blixard.security.policy import Resource
from blixard.services.about import of
from blixard.services.core import Core, Decision, Request
from blixard.services.operation_forecast import forecast, look
from blixard.services.operation_views import view
from blixard.services.pages import page
from blixard.state import capacity
from blixard.state.cluster import ClusterState
from blixard.state.silence import why_unknown

TIDY_SECONDS = 5.0


async def migrate_vm(ctx: Request, request: r.MigrateVmRequest) -> r.MigrateVmReply:
    """Begin to move a VM; a dry run decides and proposes nothing."""
    await _tidied(ctx.core, request)
    vm = ctx.core.state.vm(request.vm_name)
    move = Move(
        vm=request.vm_name,
        target=request.target_node_id,
        live=request.live_migration,
        offline=request.offline,
        force=request.force,
        mib_per_second=request.mib_per_second,
        barred=frozenset() if vm is None or request.target_node_id else barred(ctx, vm),
    )
    files = 0
    if request.dry_run or ctx.repeated() is None:
        planned = plan_move(ctx.core.state, move)
        ctx.rehearse(planned)
        if seen := await look(ctx.core, planned.operation):
            files = seen.disk_bytes
            planned = _planned(ctx.core.state, move, files)
        if request.dry_run:
            expected, seconds = forecast(ctx.core.state, planned.operation, seen)
            return r.MigrateVmReply(
                operation=replace(view(expected, ctx.core.state), seconds_left=seconds)
            )
    outcome = await ctx.commit(lambda state: Decision(body=_planned(state, move, files)))
    assert outcome is not None, "a move always has something to do"
    found = ctx.core.state.operations.get(outcome.key)
    return r.MigrateVmReply(operation=None if found is None else view(found, ctx.core.state))


def _planned(state: ClusterState, move: Move, files: int) -> c.BeginMigration:
    """The order for a move to a node whose disk has room for so many bytes of files.

    :raises BlixardError: as plan_move.
    """
    vm = state.vm(move.vm)
    if vm is not None and files and state.placement_rules.enforced:
        full = {node: capacity.why_no_disk(state, node, vm, brings=files) for node in state.rooms}
        full = {node: why for node, why in full.items() if why}
        if move.target in full:
            why = full[move.target]
            raise BlixardError(Code.FAILED_PRECONDITION, why, field="target_node_id")
        move = dataclasses.replace(move, barred=dict.fromkeys(move.barred, FORBIDDEN) | full)
    body = plan_move(state, move)
    return replace(body, operation=replace(body.operation, progress=Progress(bytes_total=files)))


async def list_operations(ctx: Request, request: r.ListOperationsRequest) -> r.ListOperationsReply:
    """The operations that match every filter, the newest first.

    Those of a VM are found by the name that it has now; of one that is gone, by what it had.
    """
    state = ctx.core.state
    vm = state.vm(request.vm_name)
    found = (
        one
        for one in reversed(state.operations_sorted())
        if (one.vm == vm.uuid if vm else request.vm_name in {"", one.name})
        and request.node in {"", one.source, one.target}
        and request.tenant in {"", one.owner}
        and not (request.running and one.ended)
    )
    shown, token = page(found, request, lambda one: ("", one.created_at_ms, one.id), falling=True)
    operations = tuple(view(one, state) for one in shown)
    return r.ListOperationsReply(operations=operations, next_page_token=token)


async def get_operation(ctx: Request, request: r.GetOperationRequest) -> r.OperationReply:
    """One operation, at once or when it is over."""
    core, found = ctx.core, _known(ctx.core.state, request.id)
    if request.wait_seconds and not found.ended:
        try:
            async with asyncio.timeout(request.wait_seconds):
                async for _ in core.consensus.watch():
                    if _known(core.state, request.id).ended:
                        break
        except TimeoutError as error:
            found = _known(core.state, request.id)
            message = view(found, core.state).message
            why = f" ({message})" if message else ""
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"operation {found.id} was {found.state} after {request.wait_seconds:g} s{why}",
            ) from error
    return _reply(core.state, request.id)


async def follow_operation(
    ctx: Request, request: r.FollowOperationRequest
) -> AsyncGenerator[r.OperationReply, None]:
    """The operation as it is, and after each change, until it is over."""
    last: Operation | None = None
    async for _ in ctx.core.consensus.watch():
        now = _known(ctx.core.state, request.id)
        if (seen := view(now, ctx.core.state)) != last:  # of several VMs, each move counts
            yield r.OperationReply(operation=seen)
            last = seen
        if now.ended:
            return


async def cancel_operation(ctx: Request, request: r.CancelOperationRequest) -> r.OperationReply:
    """Order its end."""

    def decide(state: ClusterState) -> Decision:
        _known(state, request.id)
        return Decision(body=c.CancelOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.core.state, request.id)


async def resolve_operation(ctx: Request, request: r.ResolveOperationRequest) -> r.OperationReply:
    """Let the target's copy go on."""

    def decide(state: ClusterState) -> Decision:
        _known(state, request.id)
        return Decision(body=c.ResolveOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.core.state, request.id)


async def admit_migration(ctx: Request, request: r.AdmitMigrationRequest) -> r.AdmitMigrationReply:
    """How the guest of an operation gets here; asked by the daemon of its source."""
    found = _known(ctx.core.state, request.id)
    if found.source != ctx.call.asked or found.target != ctx.core.node:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"operation {found.id} moves VM {found.name} from {found.source} to {found.target}",
            field="id",
        )
    return r.AdmitMigrationReply(offer=await ctx.core.admit_guest(found))


async def _tidied(core: Core, request: r.MigrateVmRequest) -> None:
    """Wait a moment for what an earlier move has left where the VM may go now.

    Its node removes that as soon as the move is over: who moves a VM there and back need not care.
    """

    def is_left() -> bool:
        state = core.state
        vm = state.vm(request.vm_name)
        return vm is not None and any(
            request.target_node_id in {"", node} and not why_unknown(state, node)
            for old in state.operations.values()
            if old.vm == vm.uuid
            for node in old.leftovers
        )

    if is_left():
        with suppress(TimeoutError):
            async with asyncio.timeout(TIDY_SECONDS):
                async for _ in core.consensus.watch():
                    if not is_left():
                        return


def _reply(state: ClusterState, name: str) -> r.OperationReply:
    return r.OperationReply(operation=view(_known(state, name), state))


def _known(state: ClusterState, name: str) -> OperationRecord:
    found = state.operations.get(name)
    if found is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no operation {name}", field="id")
    return found


def barred(ctx: Request, vm: VmRecord) -> frozenset[str]:
    """The nodes to which policies forbid the caller to bring a VM."""
    state = ctx.core.state
    if not state.policies:
        return frozenset()
    return frozenset(node for node in state.nodes if _forbidden(ctx, replace(of(vm), node=node)))


def _forbidden(ctx: Request, there: Resource) -> bool:
    return any(ctx.forbidden(f"VmService/{way}Vm", there) for way in ("Migrate", "Create"))
