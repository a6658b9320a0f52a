"""Handles the RPCs for the pause after a state restore."""

from __future__ import annotations

from blixard.aiokit.pacing import compute
from blixard.model import requests as r
from blixard.model.restore_pause import DeclareLost, SetRestorePause
from blixard.scheduler.recovery.plan import recovery_plan
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState
from blixard.state.nodes.site_losses import absent_nodes


async def get_restore_pause(
    ctx: CallContext, request: r.GetRestorePauseRequest
) -> r.RestorePauseReply:
    """Return the pause, if there is one, and the recovery plan."""
    return await _reply(ctx, ctx.node_ctx.state, changed=False)


async def _reply(ctx: CallContext, state: ClusterState, *, changed: bool) -> r.RestorePauseReply:
    plan = await compute(recovery_plan, state, ctx.node_ctx.now_ms())
    return r.RestorePauseReply(pause=state.restore_pause, changed=changed, plan=plan)


async def set_restore_pause(
    ctx: CallContext, request: r.SetRestorePauseRequest
) -> r.RestorePauseReply:
    """End or begin the pause."""

    def decide(state: ClusterState) -> Decision:
        if (state.restore_pause is None) == request.resume:
            return Decision(body=None)
        return Decision(body=SetRestorePause(paused=not request.resume, state_at_ms=state.clock_ms))

    if request.dry_run:
        body = decide(ctx.node_ctx.state).body
        state = ctx.node_ctx.state if body is None else ctx.dry_run(body)
        return await _reply(ctx, state, changed=body is not None)
    outcome = await ctx.commit(decide)
    return await _reply(ctx, ctx.node_ctx.state, changed=outcome is not None)


async def declare_lost(ctx: CallContext, request: r.DeclareLostRequest) -> r.RestorePauseReply:
    """Give up the lost pools, and the nodes that have not joined again."""

    def decide(state: ClusterState) -> Decision:
        body = DeclareLost(
            nodes=absent_nodes(state) if request.hosts_are_off else (),
            pools=tuple(sorted(set(request.pools).intersection(state.pools))),
        )
        return Decision(body=body if body.nodes or body.pools else None)

    outcome = await ctx.commit(decide)
    return r.RestorePauseReply(pause=ctx.node_ctx.state.restore_pause, changed=outcome is not None)
