"""Handles the RPCs for the maintenance lock."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.maintenance import ReleaseMaintenanceLock, RenewMaintenanceLock
from blixard.scheduler.drain.maintenance import plan_acquisition
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.members import require_membership
from blixard.services.cluster.reachability import with_probed_reachability
from blixard.services.views.members import member_views
from blixard.state.cluster import ClusterState
from blixard.state.nodes.maintenance import lock_of

_CHANGED = b"changed"


async def get_lock(
    ctx: CallContext, request: r.GetMaintenanceLockRequest
) -> r.MaintenanceLockReply:
    """Return the lock, if an owner holds it."""
    return _reply(ctx, ctx.node_ctx.state)


async def acquire_lock(
    ctx: CallContext, request: r.AcquireMaintenanceLockRequest
) -> r.MaintenanceLockReply:
    """Grant the lock. An unchanged lock is committed too, which proves that a quorum exists."""
    voters, ready = await _probe_members(ctx.node_ctx)

    def decide(state: ClusterState) -> Decision:
        age_ms = ctx.node_ctx.clocks.age_ms(state.age_ms)
        body = plan_acquisition(state, request, voters=voters, ready=ready, age_ms=age_ms)
        own = lock_of(state, request.owner)
        wanted = (body.reason, body.nodes, body.ttl_seconds)
        is_same = own is not None and (own.reason, own.nodes, own.ttl_seconds) == wanted
        return Decision(body=body, memo=b"" if is_same else _CHANGED)

    if request.dry_run:
        decision = decide(ctx.node_ctx.state)
        return _reply(ctx, ctx.dry_run(decision.body), changed=decision.memo == _CHANGED)
    outcome = await ctx.commit(decide)
    assert outcome is not None, "decide always returns a command"
    return _reply(ctx, ctx.node_ctx.state, changed=outcome.memo == _CHANGED)


async def renew_lock(
    ctx: CallContext, request: r.RenewMaintenanceLockRequest
) -> r.MaintenanceLockReply:
    """Restart the time to live of the owner's lock."""

    def decide(state: ClusterState) -> Decision:
        if lock_of(state, request.owner) is None:
            lock = state.maintenance_lock
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{request.owner} must stop its maintenance, because "
                + ("the maintenance lock was released" if lock is None else lock.describe()),
                reason=Reason.MAINTENANCE_LOCK_LOST,
            )
        return Decision(body=RenewMaintenanceLock(owner=request.owner))

    await ctx.commit(decide)
    return _reply(ctx, ctx.node_ctx.state)


async def release_lock(
    ctx: CallContext, request: r.ReleaseMaintenanceLockRequest
) -> r.MaintenanceLockReply:
    """Release the owner's lock."""

    def decide(state: ClusterState) -> Decision:
        is_owner = lock_of(state, request.owner) is not None
        return Decision(body=ReleaseMaintenanceLock(owner=request.owner) if is_owner else None)

    if request.dry_run:
        body = decide(ctx.node_ctx.state).body
        return _reply(ctx, ctx.dry_run(body), changed=body is not None)
    outcome = await ctx.commit(decide)
    return _reply(ctx, ctx.node_ctx.state, changed=outcome is not None)


async def _probe_members(node_ctx: NodeContext) -> tuple[set[str], set[str]]:
    """Return the voters, and the ready members among the voters and the nodes of the lock.

    A probe is needed, because both engines count a failed member as active for a while.
    """
    state, membership = node_ctx.state, require_membership(node_ctx)
    locked = () if state.maintenance_lock is None else state.maintenance_lock.nodes
    views = member_views(state, membership.status(), membership.member_progress(), node_ctx.clocks)
    members = await with_probed_reachability(
        node_ctx, tuple(member for member in views if member.votes or member.name in locked)
    )
    ready = {
        member.name
        for member in members
        # The leader does not know the log position of an agent.
        if member.state is MemberState.READY
        or (member.state is MemberState.UNKNOWN and not member.votes)
    }
    return {member.name for member in members if member.votes}, ready


def _reply(
    ctx: CallContext, state: ClusterState, *, changed: bool = False
) -> r.MaintenanceLockReply:
    lock = state.maintenance_lock
    expired = lock is not None and lock.is_expired(ctx.node_ctx.clocks.age_ms(state.age_ms))
    return r.MaintenanceLockReply(lock=lock, expired=expired, changed=changed)
