"""Implements MigrateVm, and OperationService, which reports on and controls migrations."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncGenerator
from contextlib import suppress

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import Operation, OperationRecord, Progress
from blixard.model.record import VmRecord
from blixard.scheduler.migration.plan import Move, plan_move
from blixard.scheduler.placement.filters import FORBIDDEN
from blixard.security.policy import Resource
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.base.pages import page
from blixard.services.base.resources import of
from blixard.services.migration.estimate import forecast, look
from blixard.services.views.operations import view
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown
from blixard.state.placement import capacity

TIDY_SECONDS = 5.0


async def migrate_vm(ctx: Request, request: r.MigrateVmRequest) -> r.MigrateVmReply:
    """Start migrating a VM. A dry run plans the migration but proposes nothing."""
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
    assert outcome is not None, "a migration always proposes a command"
    found = ctx.core.state.operations.get(outcome.key)
    return r.MigrateVmReply(operation=None if found is None else view(found, ctx.core.state))


def _planned(state: ClusterState, move: Move, files: int) -> c.BeginMigration:
    """Return the command for a migration to a node with disk space for `files` bytes.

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
    """List the operations that match every filter, newest first.

    An existing VM is matched by its current name, a deleted VM by the name in the operation.
    """
    state = ctx.core.state
    vm = state.vm(request.vm_name)
    found = (
        operation
        for operation in reversed(state.operations_sorted())
        if (operation.vm == vm.uuid if vm else request.vm_name in {"", operation.name})
        and request.node in {"", operation.source, operation.target}
        and request.tenant in {"", operation.owner}
        and not (request.running and operation.ended)
    )
    shown, token = page(
        found, request, lambda operation: ("", operation.created_at_ms, operation.id), falling=True
    )
    operations = tuple(view(operation, state) for operation in shown)
    return r.ListOperationsReply(operations=operations, next_page_token=token)


async def get_operation(ctx: Request, request: r.GetOperationRequest) -> r.OperationReply:
    """Return an operation, optionally waiting until it has ended."""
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
                f"operation {found.id} was still {found.state} after {request.wait_seconds:g} "
                f"s{why}",
            ) from error
    return _reply(core.state, request.id)


async def follow_operation(
    ctx: Request, request: r.FollowOperationRequest
) -> AsyncGenerator[r.OperationReply, None]:
    """Stream an operation's current state and every change, until it ends."""
    last: Operation | None = None
    async for _ in ctx.core.consensus.watch():
        now = _known(ctx.core.state, request.id)
        if (seen := view(now, ctx.core.state)) != last:  # the view includes child migrations
            yield r.OperationReply(operation=seen)
            last = seen
        if now.ended:
            return


async def cancel_operation(ctx: Request, request: r.CancelOperationRequest) -> r.OperationReply:
    """Request cancellation of an operation."""

    def decide(state: ClusterState) -> Decision:
        _known(state, request.id)
        return Decision(body=c.CancelOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.core.state, request.id)


async def resolve_operation(ctx: Request, request: r.ResolveOperationRequest) -> r.OperationReply:
    """Finish a migration whose source is down by resuming the VM on the target."""

    def decide(state: ClusterState) -> Decision:
        _known(state, request.id)
        return Decision(body=c.ResolveOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.core.state, request.id)


async def admit_migration(ctx: Request, request: r.AdmitMigrationRequest) -> r.AdmitMigrationReply:
    """Admit an incoming migration and return how to connect. Only the source node may call."""
    found = _known(ctx.core.state, request.id)
    if found.source != ctx.call.asked or found.target != ctx.core.node:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"operation {found.id} migrates VM {found.name} from {found.source} to "
            f"{found.target}, and only the source may call the target",
            field="id",
        )
    return r.AdmitMigrationReply(offer=await ctx.core.guest_ports().migrations.admit(found))


async def _tidied(core: Core, request: r.MigrateVmRequest) -> None:
    """Wait briefly until an earlier migration's leftovers are removed from possible targets.

    A node removes leftovers as soon as a migration ends. Waiting for that lets a caller migrate a
    VM away and immediately back.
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
        raise BlixardError(
            Code.NOT_FOUND,
            f"there is no operation {name}",
            field="id",
            reason=Reason.OPERATION_NOT_FOUND,
        )
    return found


def barred(ctx: Request, vm: VmRecord) -> frozenset[str]:
    """Return the nodes to which policies forbid the caller to migrate a VM."""
    state = ctx.core.state
    if not state.policies:
        return frozenset()
    return frozenset(node for node in state.nodes if _forbidden(ctx, replace(of(vm), node=node)))


def _forbidden(ctx: Request, there: Resource) -> bool:
    return any(ctx.forbidden(f"VmService/{way}Vm", there) for way in ("Migrate", "Create"))
