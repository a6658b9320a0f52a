"""Implements cordoning and draining nodes, migrating VMs back, and rebalancing the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace

from msgspec import UNSET

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.operation import OperationKind, OperationRecord, Unmovable
from blixard.model.record import VmRecord
from blixard.scheduler.drain.balance_plan import plan_balancing
from blixard.scheduler.drain.batch import AT_ONCE_MAX, Measured, Planned, Terms, check_node
from blixard.scheduler.drain.drain import leaving, plan_drain
from blixard.scheduler.drain.move_back import due_back, plan_return
from blixard.scheduler.placement import replica_warnings
from blixard.services.base.context import Decision, Request
from blixard.services.migration.estimate import measured
from blixard.services.migration.operations import barred
from blixard.services.views import records as views
from blixard.services.views.operations import view
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import under_way

ASKED_AT_ONCE = 16
"""Maximum number of VMs that are measured concurrently on their nodes."""
EXPLAINED = 1000
"""Maximum number of VM and node pairs for which a dry run explains every rejected target."""
ROUNDS = 5
"""Maximum number of rounds spent finding substitutes for VMs that cannot migrate."""
Wish = r.DrainNodeRequest | r.ReturnVmsRequest | r.BalanceClusterRequest
Movers = Callable[[ClusterState, Terms], Sequence[VmRecord]]


async def cordon_node(ctx: Request, request: r.CordonNodeRequest) -> r.NodeReply:
    """Cordon a node, so that no new VM is placed or started on it."""

    def decide(state: ClusterState) -> Decision:
        check_node(state, request.name)
        old = state.cordons.get(request.name)
        same = old is not None and request.reason in {"", old.reason}
        body = None if same else c.CordonNode(node=request.name, reason=request.reason)
        return Decision(body=body)

    changed = await ctx.commit(decide) is not None
    warnings = tuple(replica_warnings.on_cordon(ctx.core.state, request.name))
    return _node(ctx, request.name, changed=changed, warnings=warnings)


async def uncordon_node(ctx: Request, request: r.UncordonNodeRequest) -> r.NodeReply:
    """Uncordon a node, so that it accepts VMs again."""

    def decide(state: ClusterState) -> Decision:
        check_node(state, request.name)
        cordoned = request.name in state.cordons
        return Decision(body=c.UncordonNode(node=request.name) if cordoned else None)

    return _node(ctx, request.name, changed=await ctx.commit(decide) is not None)


async def drain_node(ctx: Request, request: r.DrainNodeRequest) -> r.PlanReply:
    """Start draining a node. If that drain is in progress, return the existing operation."""
    check_node(ctx.core.state, request.name)

    def same(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.DRAIN_NODE and operation.source == request.name

    def plan(state: ClusterState, terms: Terms) -> Planned:
        return plan_drain(
            state,
            request.name,
            terms,
            unmovable=request.unmovable or Unmovable.REFUSE,
            all_vms=request.all_vms,
            reason=request.reason,
        )

    def movers(state: ClusterState, terms: Terms) -> Sequence[VmRecord]:
        return leaving(state, request.name, all_vms=request.all_vms)

    return await _begun(ctx, request, same, movers, plan)


async def return_vms(ctx: Request, request: r.ReturnVmsRequest) -> r.PlanReply:
    """Start migrating a node's VMs back, or return the operation that is already doing so."""
    check_node(ctx.core.state, request.name)
    which = request.which or r.Returning.PINNED

    def same(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.RETURN_VMS and operation.target == request.name

    def plan(state: ClusterState, terms: Terms) -> Planned:
        return plan_return(state, request.name, terms, which, uncordon=request.uncordon)

    def movers(state: ClusterState, terms: Terms) -> Sequence[VmRecord]:
        return due_back(state, request.name, which)

    return await _begun(ctx, request, same, movers, plan)


async def balance_cluster(ctx: Request, request: r.BalanceClusterRequest) -> r.PlanReply:
    """Start rebalancing the cluster, or return the operation that is already doing so."""

    def same(operation: OperationRecord) -> bool:
        return operation.kind is OperationKind.BALANCE_CLUSTER

    def plan(state: ClusterState, terms: Terms) -> Planned:
        return plan_balancing(state, terms, request.moves)

    def movers(state: ClusterState, terms: Terms) -> Sequence[VmRecord]:
        body = plan(state, terms).body
        planned = body.operation.plan if isinstance(body, c.BeginPlan) else UNSET
        return [] if planned is UNSET else [state.vms[step.vm] for step in planned.steps]

    return await _begun(ctx, request, same, movers, plan)


async def _begun(
    ctx: Request,
    request: Wish,
    same: Callable[[OperationRecord], bool],
    movers: Movers,
    plan: Callable[[ClusterState, Terms], Planned],
) -> r.PlanReply:
    """Start a multi-VM operation unless it is already running. A dry run proposes nothing.

    :param same: returns whether an operation is equivalent to the requested operation.
    :param movers: returns the VMs that may have to migrate, which are measured first.
    """
    core, terms = ctx.core, Terms()
    warnings: tuple[str, ...] = ()

    def running(state: ClusterState) -> OperationRecord | None:
        operation = under_way(state)
        return operation if operation is not None and same(operation) else None

    def decide(state: ClusterState) -> Decision:
        nonlocal warnings
        if running(state) is not None:
            return Decision(body=None)
        body, warnings = plan(state, terms)
        return Decision(body=body)

    if (request.dry_run or ctx.repeated() is None) and running(core.state) is None:
        terms = await _terms(ctx, request, movers)
        if request.dry_run:
            ctx.repeated()  # a dry run also rejects an ID that another request has used
            return _rehearsed(ctx, plan(core.state, terms))
    outcome = None if request.dry_run else await ctx.commit(decide)
    state = core.state
    found = running(state) if outcome is None else state.operations.get(outcome.key)
    return r.PlanReply(
        operation=None if found is None else view(found, state),
        changed=outcome is not None,
        warnings=warnings,
    )


def _rehearsed(ctx: Request, planned: Planned) -> r.PlanReply:
    """Return the dry-run reply, even if another operation would have to end first."""
    state, (body, warnings) = ctx.core.state, planned
    operation = body.operation if isinstance(body, c.BeginPlan) else None
    first = under_way(state)
    if isinstance(body, c.BeginPlan) and first is not None:
        ctx.judging.change(ctx.core, ctx.call, body)
        warnings = (*warnings, f"operation {first.id} ({first.kind}) must finish first")
    else:
        ctx.rehearse(body)
    return r.PlanReply(
        operation=None if operation is None else view(operation, state),
        changed=body is not None,
        warnings=warnings,
    )


async def _terms(ctx: Request, request: Wish, movers: Movers) -> Terms:
    """Collect the constraints for the migrations, including each VM's measurements."""
    core, slots = ctx.core, asyncio.Semaphore(ASKED_AT_ONCE)
    known: dict[str, Measured] = {}
    forbidden: dict[str, frozenset[str]] = {}
    deadline_ms = 0
    if request.deadline_seconds:
        deadline_ms = core.clocks.age_ms(core.state.age_ms) + int(request.deadline_seconds * 1000)
    terms = Terms(
        at_once=request.at_once or AT_ONCE_MAX,
        deadline_age_ms=deadline_ms,
        force=isinstance(request, r.DrainNodeRequest) and request.force,
        measured=known,
        barred=forbidden,
    )

    async def ask(vm: VmRecord) -> None:
        async with slots:
            found = await measured(core, core.state.vms.get(vm.uuid, vm))
        if found is not None:
            known[vm.uuid] = Measured(bytes=found.disk_bytes, why_not_live=found.why_not_live)

    for _ in range(ROUNDS):
        vms = [vm for vm in movers(core.state, terms) if vm.uuid not in forbidden]
        if not vms:
            break
        await asyncio.gather(*map(ask, vms))
        for vm in vms:
            forbidden[vm.uuid] = barred(ctx, vm)
            await asyncio.sleep(0)  # evaluating policies is slow; do not block the event loop
    few = len(forbidden) * len(core.state.nodes) <= EXPLAINED
    return replace(terms, every=request.dry_run and few)


def _node(ctx: Request, name: str, *, changed: bool, warnings: tuple[str, ...] = ()) -> r.NodeReply:
    state = ctx.core.state
    record = state.nodes.get(name)
    node = None if record is None else views.node(record, state)
    return r.NodeReply(node=node, changed=changed, warnings=warnings)
