"""Manages enrolment tokens, with which new hosts join the cluster.

The client generates a token's secret and sends only its hash.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.services.base.context import CallContext, Decision
from blixard.services.cluster.members import require_member
from blixard.services.cluster.replacement import check_replaceable
from blixard.services.views.members import address_view, enrolment_view
from blixard.state.cluster import ClusterState

TTL_SECONDS = 3600
"""The default lifetime of an enrolment token."""


async def create_enrolment(ctx: CallContext, request: r.CreateEnrolmentRequest) -> r.EnrolmentReply:
    """Create a token with which hosts can join the cluster."""
    now_ms, uses = ctx.node_ctx.now_ms(), request.uses or 1
    record = EnrolmentRecord(
        id=request.id,
        secret_sha256=request.secret_sha256,
        role=request.role or (MemberRole.VOTER if uses == 1 else MemberRole.AGENT),
        uses_left=uses,
        created_at_ms=now_ms,
        expires_at_ms=now_ms + (request.ttl_seconds or TTL_SECONDS) * 1000,
        or_agent=True if request.role is None and uses == 1 else UNSET,
    )
    if request.replaces and ctx.stored_outcome() is None:
        old = _member_to_replace(ctx.node_ctx.state, request)
        await check_replaceable(ctx.node_ctx, old)
        record = replace(
            record, role=old.role, or_agent=UNSET, replaces=old.name, replaces_id=old.id
        )
    await ctx.commit(lambda _: Decision(body=c.CreateEnrolment(enrolment=record)))
    return _reply(ctx, request.id)


def _member_to_replace(state: ClusterState, request: r.CreateEnrolmentRequest) -> MemberRecord:
    if request.role is not None:
        raise invalid("role", "a host that replaces a member gets the role of that member")
    if request.uses > 1:
        raise invalid("uses", "only one host can replace a member")
    if request.replaces in state.nodes and request.replaces not in state.members:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{request.replaces} has not joined since the cluster was recovered, so its host gets "
            "its VMs back with an ordinary enrolment token",
            field="replaces",
        )
    return require_member(state, request.replaces)


async def list_enrolments(
    ctx: CallContext, request: r.ListEnrolmentsRequest
) -> r.ListEnrolmentsReply:
    """List all enrolment tokens, oldest first."""
    records = sorted(ctx.node_ctx.state.enrolments.values(), key=lambda e: (e.created_at_ms, e.id))
    return r.ListEnrolmentsReply(enrolments=tuple(map(enrolment_view, records)))


async def revoke_enrolment(ctx: CallContext, request: r.RevokeEnrolmentRequest) -> r.EnrolmentReply:
    """Revoke an enrolment token."""

    def decide(state: ClusterState) -> Decision:
        record = state.enrolments.get(request.id)
        if record is None:
            raise BlixardError(
                Code.NOT_FOUND, f"there is no enrolment token {request.id}", field="id"
            )
        return Decision(body=None if record.revoked else c.RevokeEnrolment(id=request.id))

    await ctx.commit(decide)
    return _reply(ctx, request.id)


def _reply(ctx: CallContext, token_id: str) -> r.EnrolmentReply:
    state = ctx.node_ctx.state
    # The reply names one member that has a relay server, through which a joining host can reach
    # that member. Prefer this node, which is known to be up, and then a voter.
    relay_member = min(
        (member for member in state.members_sorted() if member.relays),
        key=lambda member: (member.name != ctx.node_ctx.node, not member.is_full_voter),
        default=None,
    )
    return r.EnrolmentReply(
        enrolment=enrolment_view(state.enrolments[token_id]),
        relay_member=None if relay_member is None else address_view(relay_member),
    )
