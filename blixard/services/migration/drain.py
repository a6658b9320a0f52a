"""Implements cordoning and draining nodes, migrating VMs back, and rebalancing the cluster.

Migrating back returns VMs to a node, typically after the node was drained. Draining, migrating back
and rebalancing each run as a batch: one operation that migrates several VMs. Before a batch is
planned, each VM is measured: its node reports the disk usage, and whether the VM can migrate live.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import msgspec
from msgspec import UNSET

from blixard.aiokit.pacing import compute, compute_in_bulk, in_slices, paced
from blixard.model import requests as r
from blixard.model.operation import OperationKind, OperationRecord, Unmovable
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import (
    CONCURRENCY_MAX,
    BatchOptions,
    BatchPlan,
    VmMeasurement,
    check_node,
)
from blixard.scheduler.drain.drain import plan_drain, vms_to_drain
from blixard.scheduler.drain.move_back import plan_return, vms_to_return
from blixard.scheduler.ha import coverage
from blixard.scheduler.placement import replica_warnings
from blixard.services.base.context import CallContext, Decision
from blixard.services.migration.estimate import measure_for_batch
from blixard.services.migration.operations import forbidden_targets
from blixard.services.usage.recent import gather_cluster_load
from blixard.services.views import records as views
from blixard.services.views.operations import operation_view
from blixard.services.vm.volume_moves import evacuate
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import active_batch

MEASURE_CONCURRENCY = 16
"""Maximum number of VMs that are measured concurrently on their nodes."""
EXPLAINED_PAIRS_MAX = 1000
"""Above this number of (VM, node) pairs, a dry run does not explain why targets were rejected."""
ROUNDS_MAX = 5
"""Maximum number of rounds of selecting and measuring VMs.

If a measured VM cannot migrate, the next round may select another VM in its place.
"""
BatchRequest = r.DrainNodeRequest | r.ReturnVmsRequest | r.BalanceClusterRequest
VmSelector = Callable[[ClusterState, BatchOptions], Sequence[VmRecord]]


async def cordon_node(ctx: CallContext, request: r.CordonNodeRequest) -> r.NodeReply:
    """Cordon a node, so that no new VM is placed or started on it."""

    def decide(state: ClusterState) -> Decision:
        check_node(state, request.name)
        old = state.cordons.get(request.name)
        admitted = tuple(sorted(set(request.admitted_vms))) or UNSET
        if old and request.reason in {"", old.reason} and admitted in {UNSET, old.admitted_vms}:
            return Decision(body=None)
        body = c.CordonNode(node=request.name, reason=request.reason, admitted_vms=admitted)
        return Decision(body=body)

    changed = await ctx.commit(decide) is not None
    state = ctx.node_ctx.state
    warnings = (
        *replica_warnings.kept_replica_notes(state, request.name),
        *replica_warnings.cordon_warnings(state, request.name),
        *await compute(coverage.drain_warnings, state, request.name),
    )
    return _node_reply(ctx, request.name, changed=changed, warnings=warnings)


async def uncordon_node(ctx: CallContext, request: r.UncordonNodeRequest) -> r.NodeReply:
    """Uncordon a node, so that it accepts VMs again. An unstable host is trusted again."""

    def decide(state: ClusterState) -> Decision:
        check_node(state, request.name)
        lease = state.leases.get(request.name)
        has_effect = request.name in state.cordons or (lease and lease.failures)
        return Decision(body=c.UncordonNode(node=request.name) if has_effect else None)

    return _node_reply(ctx, request.name, changed=await ctx.commit(decide) is not None)


async def drain_node(ctx: CallContext, request: r.DrainNodeRequest) -> r.PlanReply:
    """Start draining a node. If that drain is in progress, return the existing operation."""
    check_node(ctx.node_ctx.state, request.name)

    def is_same_operation(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.DRAIN_NODE and operation.source == request.name

    def plan(state: ClusterState, options: BatchOptions) -> BatchPlan:
        return plan_drain(
            state,
            request.name,
            options,
            unmovable=request.unmovable or Unmovable.REFUSE,
            all_vms=request.all_vms,
            reason=request.reason,
        )

    def select_vms(state: ClusterState, options: BatchOptions) -> Sequence[VmRecord]:
        return vms_to_drain(state, request.name, all_vms=request.all_vms)

    reply = await _begin_batch(ctx, request, is_same_operation, select_vms, plan)
    if not request.all_vms:
        return reply
    moves, notes = await evacuate(ctx, request.name, is_dry_run=request.dry_run)
    return msgspec.structs.replace(
        reply, changed=reply.changed or moves, warnings=(*reply.warnings, *notes)
    )


async def return_vms(ctx: CallContext, request: r.ReturnVmsRequest) -> r.PlanReply:
    """Start migrating a node's VMs back, or return the operation that is already doing so."""
    check_node(ctx.node_ctx.state, request.name)
    selection = request.which or r.Returning.PINNED

    def is_same_operation(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.RETURN_VMS and operation.target == request.name

    def plan(state: ClusterState, options: BatchOptions) -> BatchPlan:
        return plan_return(state, request.name, options, selection, uncordon=request.uncordon)

    def select_vms(state: ClusterState, options: BatchOptions) -> Sequence[VmRecord]:
        return vms_to_return(state, request.name, selection)

    return await _begin_batch(ctx, request, is_same_operation, select_vms, plan)


async def balance_cluster(ctx: CallContext, request: r.BalanceClusterRequest) -> r.PlanReply:
    """Start rebalancing the cluster, or return the operation that is already doing so."""
    load = await gather_cluster_load(ctx.node_ctx) if request.by_load else None

    def is_same_operation(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.BALANCE_CLUSTER

    def plan(state: ClusterState, options: BatchOptions) -> BatchPlan:
        return plan_rebalance(state, options, request.moves, load)

    def select_vms(state: ClusterState, options: BatchOptions) -> Sequence[VmRecord]:
        body = plan(state, options).body
        planned = body.operation.plan if isinstance(body, c.BeginPlan) else UNSET
        return [] if planned is UNSET else [state.vms[step.vm] for step in planned.steps]

    return await _begin_batch(ctx, request, is_same_operation, select_vms, plan)


async def _begin_batch(
    ctx: CallContext,
    request: BatchRequest,
    is_same_operation: Callable[[OperationRecord], bool],
    select_vms: VmSelector,
    plan: Callable[[ClusterState, BatchOptions], BatchPlan],
) -> r.PlanReply:
    """Start a batch unless an equivalent batch is running. A dry run changes nothing.

    :param is_same_operation: returns whether an operation is equivalent to the requested operation.
    :param select_vms: returns the VMs that may have to migrate, which are measured first.
    """
    node_ctx, options = ctx.node_ctx, BatchOptions()
    planned = BatchPlan(None)

    def running_operation(state: ClusterState) -> OperationRecord | None:
        operation = active_batch(state)
        return operation if operation is not None and is_same_operation(operation) else None

    def decide(state: ClusterState) -> Decision:
        nonlocal planned
        if running_operation(state) is not None:
            return Decision(body=None)
        planned = plan(state, options)
        return Decision(body=planned.body)

    if (request.dry_run or ctx.stored_outcome() is None) and running_operation(
        node_ctx.state
    ) is None:
        options = await _batch_options(ctx, request, select_vms)
        if request.dry_run:
            # Raise if a different request has used this request ID, as the real call would.
            ctx.stored_outcome()
            return await _dry_run(ctx, lambda state: plan(state, options))
    outcome = None if request.dry_run else await ctx.commit(decide, is_slow=True)
    state = node_ctx.state
    record = running_operation(state) if outcome is None else state.operations.get(outcome.key)
    return r.PlanReply(
        operation=None if record is None else operation_view(record, state),
        changed=outcome is not None,
        warnings=planned.warnings,
        notes=planned.notes,
    )


async def _dry_run(ctx: CallContext, plan: Callable[[ClusterState], BatchPlan]) -> r.PlanReply:
    """Return the reply to a dry run. If another batch is running, warn instead of failing."""
    state, whole_state = ctx.node_ctx.state, ctx.node_ctx.state_machine.state
    body, warnings, notes = await compute_in_bulk(plan, state)
    operation = body.operation if isinstance(body, c.BeginPlan) else None
    blocking = active_batch(state)
    if isinstance(body, c.BeginPlan) and blocking is not None:
        ctx.authorizer.authorize_command(ctx.node_ctx, ctx.call, body)
        warnings = (*warnings, f"operation {blocking.id} ({blocking.kind}) must finish first")
    else:
        ctx.dry_run(body, planned_on=whole_state)
    return r.PlanReply(
        operation=None if operation is None else operation_view(operation, state),
        changed=body is not None,
        warnings=warnings,
        notes=notes,
    )


async def _batch_options(
    ctx: CallContext, request: BatchRequest, select_vms: VmSelector
) -> BatchOptions:
    """Collect the constraints for the migrations, including each VM's measurements."""
    node_ctx = ctx.node_ctx
    measurements: dict[str, VmMeasurement] = {}
    forbidden: dict[str, frozenset[str]] = {}
    deadline_ms = 0
    if request.deadline_seconds:
        deadline_ms = node_ctx.clocks.age_ms(node_ctx.state.age_ms) + int(
            request.deadline_seconds * 1000
        )
    options = BatchOptions(
        concurrency=request.at_once or CONCURRENCY_MAX,
        deadline_age_ms=deadline_ms,
        force=isinstance(request, r.DrainNodeRequest) and request.force,
        measurements=measurements,
        excluded_nodes=forbidden,
    )

    async def measure(remaining: Iterator[VmRecord]) -> None:
        async for vm in in_slices(remaining):  # a measurement may return without suspending
            measurement = await measure_for_batch(node_ctx, node_ctx.state.vms.get(vm.uuid, vm))
            if measurement is not None:
                measurements[vm.uuid] = to_vm_measurement(measurement)

    for _ in range(ROUNDS_MAX):
        selected = await compute_in_bulk(select_vms, node_ctx.state, options)
        vms = [vm for vm in selected if vm.uuid not in forbidden]
        if not vms:
            break
        remaining = iter(vms)
        await asyncio.gather(*(paced(measure(remaining)) for _ in vms[:MEASURE_CONCURRENCY]))
        async for vm in in_slices(vms):  # evaluating policies is slow
            forbidden[vm.uuid] = forbidden_targets(ctx, vm)
    is_small_enough = len(forbidden) * len(node_ctx.state.nodes) <= EXPLAINED_PAIRS_MAX
    return replace(options, explain=request.dry_run and is_small_enough)


def to_vm_measurement(reply: r.MeasureVmReply) -> VmMeasurement:
    """Convert a node's measurement of a VM to the planner's input."""
    return VmMeasurement(
        bytes=reply.disk_bytes,
        live_blocker=reply.why_not_live,
        vhost_features=reply.vhost_features,
        changed_bytes={replica.node: reply.bytes_to(replica.node) for replica in reply.replicas},
    )


def _node_reply(
    ctx: CallContext, name: str, *, changed: bool, warnings: tuple[str, ...] = ()
) -> r.NodeReply:
    state = ctx.node_ctx.state
    record = state.nodes.get(name)
    node = None if record is None else views.node(record, state)
    return r.NodeReply(node=node, changed=changed, warnings=warnings)
