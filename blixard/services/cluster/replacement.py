"""Checks that a member is gone, before a token is created for its place and before a host joins."""

from __future__ import annotations

import asyncio

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.members import MemberRecord
from blixard.model.requests import GetNodeObservationsRequest, NodeObservations
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.members import (
    POLL_SECONDS,
    QUORUM_WAIT_SECONDS,
    check_quorum_without,
    require_membership,
)
from blixard.services.cluster.reachability import PROBE_TIMEOUT_SECONDS, is_reachable


async def check_replaceable(node_ctx: NodeContext, member: MemberRecord) -> None:
    """Raise FAILED_PRECONDITION if a member answers any voter, or if the quorum needs its vote."""
    if member.name == node_ctx.node or await _answers(node_ctx, member):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{member.name} still answers, and is not replaced. If that host has lost its Raft "
            "log, stop its daemon first",
            field="replaces",
            reason=Reason.MEMBER_ANSWERS,
        )
    # The other of two voters could never commit the removal of a vote that it already refuses.
    voters = require_membership(node_ctx).status().configuration.voters
    if member.id in voters and len(voters) == 2 and not node_ctx.cluster_ports.uses_etcd:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the cluster has no quorum without {member.name}: see "
            "docs/operations/disaster-recovery.md",
            field="replaces",
        )
    await check_quorum_without(node_ctx, member)


async def _answers(node_ctx: NodeContext, member: MemberRecord) -> bool:
    others = {voter.name for voter in node_ctx.state.voters()} - {member.name, node_ctx.node}
    answers = await asyncio.gather(
        is_reachable(node_ctx, member.name),
        _takes_part_in_raft(node_ctx, member),
        *(_is_reached_by(node_ctx, other, member) for other in sorted(others)),
    )
    return any(answers)


async def _takes_part_in_raft(node_ctx: NodeContext, member: MemberRecord) -> bool:
    """A starting daemon answers Raft, but no call. A stopped daemon counts as active briefly."""
    membership, loop = require_membership(node_ctx), asyncio.get_running_loop()
    deadline = loop.time() + QUORUM_WAIT_SECONDS
    while (progress := membership.member_progress().get(member.id)) and progress.active:
        if loop.time() > deadline:
            return True
        await asyncio.sleep(POLL_SECONDS)  # poll, because Raft does not signal follower activity
    return False


async def _is_reached_by(node_ctx: NodeContext, other: str, member: MemberRecord) -> bool:
    request = GetNodeObservationsRequest(probed_node=member.name)
    try:
        async with asyncio.timeout(2 * PROBE_TIMEOUT_SECONDS):
            reply = await node_ctx.call_peer(other, request)
    except (BlixardError, TimeoutError):
        return False
    return isinstance(reply, NodeObservations) and reply.reaches_probed_node
