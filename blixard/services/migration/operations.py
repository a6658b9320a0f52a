"""Implements MigrateVm, and OperationService, which reports on and controls operations."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncGenerator, Iterator
from contextlib import suppress

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import Operation, OperationKind, OperationRecord, Progress
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import BackupOperationRecord, CancelBackupOperation
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha import migration_gap
from blixard.scheduler.ha.remedies import plan_migration_or_advise
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.placement.filters import FORBIDDEN_BY_POLICY
from blixard.security.policy import Resource
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pages import paginate
from blixard.services.base.resources import resource_of
from blixard.services.migration.estimate import (
    expected_replica_use,
    measure_for_migration,
    with_data_path,
    with_estimate,
)
from blixard.services.views.backup_operations import backup_operation_view
from blixard.services.views.operations import operation_view
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.placement import capacity

CLEANUP_WAIT_SECONDS = 5.0

AnyRecord = OperationRecord | BackupOperationRecord


async def migrate_vm(ctx: CallContext, request: r.MigrateVmRequest) -> r.MigrateVmReply:
    """Start migrating a VM. A dry run plans the migration but proposes nothing."""
    await _wait_for_cleanup(ctx.node_ctx, request)
    vm = ctx.node_ctx.state.vm(request.vm_name)
    migration_request = MigrationRequest(
        vm=request.vm_name,
        target=request.target_node_id,
        live=request.live_migration,
        offline=request.offline,
        force=request.force,
        mib_per_second=request.mib_per_second,
        excluded_nodes=frozenset()
        if vm is None or request.target_node_id
        else forbidden_targets(ctx, vm),
    )
    measurement = None
    if request.dry_run or ctx.stored_outcome() is None:
        planned = plan_migration_or_advise(ctx.node_ctx.state, migration_request)
        ctx.dry_run(planned)
        measurement = await measure_for_migration(ctx.node_ctx, planned.operation)
        planned = _plan_with_disk_space(ctx.node_ctx.state, migration_request, measurement)
        if request.dry_run:
            expected, seconds = with_estimate(ctx.node_ctx.state, planned.operation, measurement)
            expected = await with_data_path(ctx.node_ctx, expected)
            replica = expected_replica_use(ctx.node_ctx.state, expected, measurement)
            view = operation_view(expected, ctx.node_ctx.state)
            return r.MigrateVmReply(operation=replace(view, seconds_left=seconds, replica=replica))
    outcome = await ctx.commit(
        lambda state: Decision(body=_plan_with_disk_space(state, migration_request, measurement))
    )
    assert outcome is not None, "a migration always proposes a command"
    record = ctx.node_ctx.state.operations.get(outcome.key)
    return r.MigrateVmReply(
        operation=None if record is None else operation_view(record, ctx.node_ctx.state)
    )


def _plan_with_disk_space(
    state: ClusterState, migration_request: MigrationRequest, measurement: r.MeasureVmReply | None
) -> c.BeginMigration:
    """Return the command that migrates the VM to a node with enough free space for its disks.

    :raises BlixardError: if the VM cannot migrate, or the requested target lacks the disk space.
    """
    vm = state.vm(migration_request.vm)
    measured = measurement or r.MeasureVmReply()
    if vm is not None and measured.disk_bytes and state.placement_rules.enforced:
        space_blockers = {
            node: capacity.disk_space_blocker(
                state, node, vm, migration_bytes=measured.bytes_to(node)
            )
            for node in state.rooms
        }
        space_blockers = {node: blocker for node, blocker in space_blockers.items() if blocker}
        if migration_request.target in space_blockers:
            blocker = space_blockers[migration_request.target]
            raise BlixardError(Code.FAILED_PRECONDITION, blocker, field="target_node_id")
        migration_request = dataclasses.replace(
            migration_request,
            excluded_nodes=dict.fromkeys(migration_request.excluded_nodes, FORBIDDEN_BY_POLICY)
            | space_blockers,
        )
    body = plan_migration(state, migration_request)
    progress = Progress(bytes_total=measured.bytes_to(body.operation.target))
    operation = replace(body.operation, progress=progress)
    notes = (*operation.notes, *migration_gap.migration_warnings(state, operation))
    return replace(body, operation=replace(operation, notes=notes))


async def list_operations(
    ctx: CallContext, request: r.ListOperationsRequest
) -> r.ListOperationsReply:
    """List the operations that match every filter, newest first.

    To filter by VM, give the VM's current name. For a deleted VM, give the name that
    is recorded in the operation.
    """
    state = ctx.node_ctx.state
    vm = state.vm(request.vm_name)
    matching: list[AnyRecord] = [
        operation
        for operation in reversed(state.operations_sorted())
        if (operation.vm == vm.uuid if vm else request.vm_name in {"", operation.name})
        and request.node in {"", operation.source, operation.target}
        and request.tenant in {"", operation.owner}
        and not (request.running and operation.ended)
    ]
    if request.with_backups or request.with_offsite:
        matching += _matching_backup_operations(state, request)
        matching.sort(key=lambda operation: (operation.created_at_ms, operation.id), reverse=True)
    page, token = paginate(
        matching,
        request,
        lambda operation: ("", operation.created_at_ms, operation.id),
        descending=True,
    )
    operations = tuple(_view(operation, state) for operation in page)
    return r.ListOperationsReply(operations=operations, next_page_token=token)


def _matching_backup_operations(
    state: ClusterState, request: r.ListOperationsRequest
) -> Iterator[BackupOperationRecord]:
    vm = state.vm(request.vm_name)
    for operation in state.backup_operations.values():
        is_offsite = operation.kind is OperationKind.OFFSITE_COPY
        if (
            (request.with_offsite if is_offsite else request.with_backups)
            and (
                request.vm_name in {"", operation.name}
                or (vm is not None and vm.uuid == operation.vm)
            )
            and request.node in {"", operation.node}
            and request.tenant in {"", operation.tenant}
            and not (request.running and operation.ended)
        ):
            yield operation


async def get_operation(ctx: CallContext, request: r.GetOperationRequest) -> r.OperationReply:
    """Return an operation, optionally waiting until it has ended."""
    node_ctx, record = ctx.node_ctx, _require_operation(ctx.node_ctx.state, request.id)
    if request.wait_seconds and not record.ended:
        try:
            async with asyncio.timeout(request.wait_seconds):
                async for _ in node_ctx.consensus.watch():
                    if _require_operation(node_ctx.state, request.id).ended:
                        break
        except TimeoutError as error:
            record = _require_operation(node_ctx.state, request.id)
            message = _view(record, node_ctx.state).message
            detail = f" ({message})" if message else ""
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"operation {record.id} was still {record.state} after {request.wait_seconds:g} "
                f"s{detail}",
            ) from error
    return _reply(node_ctx.state, request.id)


async def follow_operation(
    ctx: CallContext, request: r.FollowOperationRequest
) -> AsyncGenerator[r.OperationReply, None]:
    """Stream an operation's current state and every change, until it ends."""
    last: Operation | None = None
    async for _ in ctx.node_ctx.consensus.watch():
        current = _require_operation(ctx.node_ctx.state, request.id)
        # Compare views and not records, because the view of a multi-VM operation includes the
        # progress of its migrations.
        if (view := _view(current, ctx.node_ctx.state)) != last:
            yield r.OperationReply(operation=view)
            last = view
        if current.ended:
            return


async def cancel_operation(ctx: CallContext, request: r.CancelOperationRequest) -> r.OperationReply:
    """Request cancellation of an operation."""

    def decide(state: ClusterState) -> Decision:
        if isinstance(_require_operation(state, request.id), BackupOperationRecord):
            return Decision(body=CancelBackupOperation(id=request.id))
        return Decision(body=c.CancelOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.node_ctx.state, request.id)


async def resolve_operation(
    ctx: CallContext, request: r.ResolveOperationRequest
) -> r.OperationReply:
    """Resume a migrating VM on the target node after the source node has failed."""

    def decide(state: ClusterState) -> Decision:
        _require_migration(state, request.id)
        return Decision(body=c.ResolveOperation(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx.node_ctx.state, request.id)


async def admit_migration(
    ctx: CallContext, request: r.AdmitMigrationRequest
) -> r.AdmitMigrationReply:
    """Admit an incoming migration, and return the connection details for the source node.

    Only the source node may call this method.
    """
    record = _require_migration(ctx.node_ctx.state, request.id)
    if record.source != ctx.call.entry_node or record.target != ctx.node_ctx.node:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"operation {record.id} migrates VM {record.name} from {record.source} to "
            f"{record.target}, and only the source may call the target",
            field="id",
        )
    migrations = ctx.node_ctx.guest_ports().migrations
    return r.AdmitMigrationReply(offer=await migrations.admit(record, request.native_tls))


async def probe_migration(
    ctx: CallContext, request: r.ProbeMigrationRequest
) -> r.ProbeMigrationReply:
    """Briefly open the ports for QEMU's TLS migration, so that the calling node can test them."""
    migrations = ctx.node_ctx.guest_ports().migrations
    return r.ProbeMigrationReply(offer=migrations.answer_probe(ctx.call.entry_node))


async def _wait_for_cleanup(node_ctx: NodeContext, request: r.MigrateVmRequest) -> None:
    """Wait briefly until the possible targets have cleaned up after the VM's earlier migrations.

    A completed migration leaves files on the source node, and a failed migration leaves files on
    the target node. A node cannot receive the VM until it has deleted these leftovers. Without this
    wait, a request to migrate a VM back immediately would be refused.
    """

    def has_leftovers() -> bool:
        state = node_ctx.state
        vm = state.vm(request.vm_name)
        return vm is not None and any(
            request.target_node_id in {"", node} and not unreachable_reason(state, node)
            for old in state.operations.values()
            if old.vm == vm.uuid
            for node in old.leftovers
        )

    if has_leftovers():
        with suppress(TimeoutError):
            async with asyncio.timeout(CLEANUP_WAIT_SECONDS):
                async for _ in node_ctx.consensus.watch():
                    if not has_leftovers():
                        return


def _reply(state: ClusterState, operation_id: str) -> r.OperationReply:
    return r.OperationReply(operation=_view(_require_operation(state, operation_id), state))


def _view(record: AnyRecord, state: ClusterState) -> Operation:
    if isinstance(record, BackupOperationRecord):
        return backup_operation_view(record)
    return operation_view(record, state)


def _require_migration(state: ClusterState, operation_id: str) -> OperationRecord:
    record = _require_operation(state, operation_id)
    if isinstance(record, BackupOperationRecord):
        message = f"operation {operation_id} is not a migration"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
    return record


def _require_operation(state: ClusterState, operation_id: str) -> AnyRecord:
    record = state.operations.get(operation_id) or state.backup_operations.get(operation_id)
    if record is None:
        raise BlixardError(
            Code.NOT_FOUND,
            f"there is no operation {operation_id}",
            field="id",
            reason=Reason.OPERATION_NOT_FOUND,
        )
    return record


def forbidden_targets(ctx: CallContext, vm: VmRecord) -> frozenset[str]:
    """Return the nodes to which policies forbid the caller to migrate a VM."""
    state = ctx.node_ctx.state
    if not state.policies:
        return frozenset()
    return frozenset(
        node
        for node in state.nodes
        if _is_target_forbidden(ctx, replace(resource_of(vm), node=node))
    )


def _is_target_forbidden(ctx: CallContext, vm_on_target: Resource) -> bool:
    return any(
        ctx.is_forbidden(f"VmService/{verb}Vm", vm_on_target) for verb in ("Migrate", "Create")
    )
