"""Reports high availability status, simulates host failures, and switches failover on or off."""

from __future__ import annotations

from collections.abc import Callable

from blixard.aiokit.pacing import compute
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.ha import EndFailoverWait, SetHaArmed
from blixard.services.base.context import CallContext, Decision
from blixard.services.views import ha as views
from blixard.state.cluster import ClusterState
from blixard.state.ha.waits import is_awaited
from blixard.state.scope import ScopedState


async def get_ha_status(ctx: CallContext, request: r.GetHaStatusRequest) -> r.HaStatusReply:
    """Return the leases of the nodes, and the caller's VMs that have high availability."""
    return await _status(ctx, ctx.node_ctx.state, changed=False)


async def set_ha_armed(ctx: CallContext, request: r.SetHaArmedRequest) -> r.HaStatusReply:
    """Enable (arm) or disable (disarm) automatic failover for the cluster.

    Each node then applies the change to its VMs.
    """

    def decide(state: ClusterState) -> Decision:
        is_done = state.ha_disarmed is request.disarm
        return Decision(body=None if is_done else SetHaArmed(armed=not request.disarm))

    return await _change(ctx, decide, dry_run=request.dry_run)


async def end_failover_wait(ctx: CallContext, request: r.EndFailoverWaitRequest) -> r.HaStatusReply:
    """Let the VMs of all missing hosts fail over as soon as those hosts are fenced."""

    def decide(state: ClusterState) -> Decision:
        awaited = (lease for lease in state.leases.values() if is_awaited(state, lease))
        renewals = dict(sorted((lease.node, lease.renewal) for lease in awaited))
        return Decision(body=EndFailoverWait(renewals=renewals) if renewals else None)

    return await _change(ctx, decide, dry_run=request.dry_run)


async def _change(
    ctx: CallContext, decide: Callable[[ClusterState], Decision], *, dry_run: bool
) -> r.HaStatusReply:
    if dry_run:
        body = decide(ctx.node_ctx.state).body
        return await _status(ctx, ctx.dry_run(body), changed=body is not None)
    outcome = await ctx.commit(decide)
    return await _status(ctx, ctx.node_ctx.state, changed=outcome is not None)


async def plan_ha(ctx: CallContext, request: r.PlanHaRequest) -> r.HaPlanReply:
    """Return where each VM would start if a host failed now."""
    state, now_ms = ctx.node_ctx.state, ctx.node_ctx.now_ms()
    complete = ctx.node_ctx.state_machine.state
    if not request.without:
        losses = await compute(views.host_losses, state, now_ms, complete)
    elif request.without in state.nodes or request.without in state.members:
        losses = (await compute(views.host_loss, state, request.without, now_ms, complete),)
    else:
        raise BlixardError(
            Code.NOT_FOUND,
            f"there is no node {request.without} (nodes: {', '.join(sorted(state.nodes))})",
            field="without",
        )
    return r.HaPlanReply(survives=all(loss.survives for loss in losses), losses=losses)


async def _status(ctx: CallContext, state: ClusterState, *, changed: bool) -> r.HaStatusReply:
    # Simulate whole hosts, because the VMs of one host compete for capacity.
    complete = ctx.node_ctx.state_machine.state if isinstance(state, ScopedState) else None
    losses = await compute(views.host_losses, state, ctx.node_ctx.now_ms(), complete)
    visible = ctx.node_ctx.state
    vms = (vm for loss in losses for vm in loss.vms if visible.vm(vm.name))
    return r.HaStatusReply(
        armed=not state.ha_disarmed,
        voters=len(state.voters()),
        message=views.cluster_blocker(state),
        nodes=tuple(views.node_ha(state, node) for node in sorted(state.nodes)),
        vms=tuple(sorted(vms, key=lambda vm: vm.name)),
        changed=changed,
    )
