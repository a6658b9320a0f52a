"""Implements MemberService: cluster membership, Raft roles and leadership transfer.

The handlers change the members table in the cluster state. The leader then updates the Raft
configuration to match.
"""

from __future__ import annotations

import asyncio
from itertools import compress

import msgspec
from msgspec.structs import replace

from blixard.consensus.raft.membership import Membership
from blixard.model import requests as r
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.reconcile.cluster.members import no_quorum_reason
from blixard.scheduler.ha import coverage
from blixard.scheduler.placement import replica_warnings
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.reachability import is_reachable, with_probed_reachability
from blixard.services.replication.last_copies import (
    check_before_removal,
    check_lost_node_has_no_vms,
)
from blixard.services.views.members import member_views
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve
from blixard.state.nodes import removal

QUORUM_WAIT_SECONDS = 3.0
POLL_SECONDS = 0.1


def require_membership(node_ctx: NodeContext) -> Membership:
    """Return the consensus engine's interface for membership changes.

    :raises BlixardError: UNSUPPORTED if the engine does not manage membership.
    """
    if node_ctx.cluster_ports.membership is None:
        raise BlixardError(
            Code.UNSUPPORTED, "the consensus engine of this cluster does not manage membership"
        )
    return node_ctx.cluster_ports.membership


class MemberService:
    """The membership handlers. Requests identify members by name."""

    async def list_members(
        self, ctx: CallContext, request: r.ListMembersRequest
    ) -> r.ListMembersReply:
        """List the members by name, as this node sees them. Works without a leader."""
        state, membership = ctx.node_ctx.state, require_membership(ctx.node_ctx)
        leader = state.member_by_id(membership.status().leader)
        members = member_views(
            state, membership.status(), membership.member_progress(), ctx.node_ctx.clocks
        )
        if leader is None:
            members = await with_probed_reachability(ctx.node_ctx, members)
        return r.ListMembersReply(
            members=members,
            leader="" if leader is None else leader.name,
            level=state.level,
        )

    async def set_member_role(
        self, ctx: CallContext, request: r.SetMemberRoleRequest
    ) -> r.MemberReply:
        """Set a member's role to voter, learner or agent.

        An agent copies the log without taking part in Raft. The call returns once the new role is
        recorded, and the leader changes the Raft configuration afterwards.
        """
        role = request.role
        assert role is not None, "validation requires a role"
        require_membership(ctx.node_ctx)
        if role is not MemberRole.VOTER and ctx.stored_outcome() is None:
            await check_quorum_without(
                ctx.node_ctx, require_member(ctx.node_ctx.state, request.name)
            )

        def decide(state: ClusterState) -> Decision:
            member = require_member(state, request.name)
            if member.role is role:
                return Decision(body=None)
            return Decision(body=c.ChangeMember(name=member.name, role=role))

        if request.dry_run:
            ctx.dry_run(decide(ctx.node_ctx.state).body)
        else:
            await ctx.commit(decide)
        reply = _reply(ctx.node_ctx, request.name)
        if role is MemberRole.VOTER:
            return reply
        warnings = coverage.demotion_warnings(ctx.node_ctx.state, request.name)
        return replace(reply, warnings=tuple(warnings))

    async def remove_member(
        self, ctx: CallContext, request: r.RemoveMemberRequest
    ) -> r.MemberReply:
        """Remove a member. A voter is first demoted to learner.

        After the removal the other nodes ignore the member. If the member were still a voter in the
        Raft configuration at that point, the cluster could lose quorum.
        """
        if ctx.stored_outcome() is None and not request.data_lost:
            _check_removal_during_joint_upgrade(ctx.node_ctx.state, request.name)
            await check_before_removal(ctx.node_ctx, request.name)
            check_lost_node_has_no_vms(ctx.node_ctx.state, request.name)
        if request.dry_run:
            state = ctx.node_ctx.state
            ctx.dry_run(*_removal_commands(state, request))
            return _removal_reply(state, request.name)
        if ctx.stored_outcome() is None and request.name in ctx.node_ctx.state.members:
            await self._demote_for_removal(ctx, request)

        def decide(state: ClusterState) -> Decision:
            memo = msgspec.json.encode(_removal_reply(state, request.name))
            return Decision(body=_removal_commands(state, request)[-1], memo=memo)

        outcome = await ctx.commit(decide)
        assert outcome is not None, "decide always returns a command"
        if outcome.memo.startswith(b"{"):
            return msgspec.json.decode(outcome.memo, type=r.MemberReply)
        # A result that was stored before 0.19.0 has one warning on each line.
        return r.MemberReply(warnings=tuple(outcome.memo.decode().splitlines()))

    async def _demote_for_removal(self, ctx: CallContext, request: r.RemoveMemberRequest) -> None:
        membership, member = (
            require_membership(ctx.node_ctx),
            require_member(ctx.node_ctx.state, request.name),
        )
        demoted, removed = _removal_commands(ctx.node_ctx.state, request)
        ctx.dry_run(demoted, removed)
        if member.name == (ctx.call.entry_node or ctx.node_ctx.node):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{member.name} cannot remove itself, because it would not learn the result: send "
                "the request to another node",
                field="name",
            )
        if member.role is MemberRole.VOTER:
            await check_quorum_without(ctx.node_ctx, member)
            await ctx.commit_preliminary(demoted)
        async for status in membership.watch_status():
            if member.id not in status.configuration.voters:
                break
        if member.name == ctx.node_ctx.node and not membership.status().is_leader:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"{member.name} has transferred leadership so that the next leader can remove it",
                retry_after=0.1,
            )

    async def transfer_leadership(
        self, ctx: CallContext, request: r.TransferLeadershipRequest
    ) -> r.MemberReply:
        """Transfer leadership to a voter, and return once that voter is the leader."""
        membership, member = (
            require_membership(ctx.node_ctx),
            require_member(ctx.node_ctx.state, request.name),
        )
        if member.id not in membership.status().configuration.voters:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{member.name} is not a voter and cannot become the leader: promote it first",
                field="name",
            )
        if member.is_witness:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{member.name} is a witness and cannot stay the leader: choose another voter",
                field="name",
                reason=Reason.WITNESS,
            )
        if membership.status().leader != member.id:
            await membership.transfer_leadership(member.id)
        return _reply(ctx.node_ctx, request.name)

    async def locate_member(
        self, ctx: CallContext, request: r.LocateMemberRequest
    ) -> r.LocateMemberReply:
        """Try to reach a member at a new address.

        If that succeeds, the member itself tells the other nodes its address.
        """
        node_ctx, member = ctx.node_ctx, require_member(ctx.node_ctx.state, request.name)
        if member.name == node_ctx.node:
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"{node_ctx.node} takes its own address from its settings: give it the addresses "
                "of the other nodes instead",
                field="name",
            )
        node_ctx.cluster_ports.peers.set_peer_address(member.id, request.address)
        try:
            await node_ctx.call_peer(member.name, r.HealthCheckRequest())
        except BlixardError as error:
            return r.LocateMemberReply(error=error.message)
        return r.LocateMemberReply()


def _check_removal_during_joint_upgrade(state: ClusterState, name: str) -> None:
    """The usual refusal advises a drain or a recovery, which a waiting cluster does not serve."""
    if is_too_old_to_serve(state) and (loss := removal.describe_data_loss(state, name)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"only {name} has {loss}. Start the new version on {name}. If its host is lost, return "
            "the other hosts to the former version, and recover the VMs there: see "
            "docs/getting-started/upgrade.md. With data_lost, the removal gives that data up",
            field="name",
        )


def _removal_commands(state: ClusterState, request: r.RemoveMemberRequest) -> tuple[c.Body, ...]:
    """Return the demotion and the removal. A node that a recovery has dropped needs no demotion."""
    name, member = request.name, state.members.get(request.name)
    removed = c.RemoveMember(name=name, id=member.id if member else 0, data_lost=request.data_lost)
    return (c.ChangeMember(name=name, role=MemberRole.LEARNER), removed) if member else (removed,)


def _removal_reply(state: ClusterState, name: str) -> r.MemberReply:
    vms, volumes = removal.deleted_records(state, name)
    warnings = (
        *replica_warnings.removal_warnings(state, name),
        *coverage.removal_warnings(state, name),
    )
    return r.MemberReply(warnings=warnings, deleted_vms=vms, deleted_volumes=volumes)


def require_member(state: ClusterState, name: str) -> MemberRecord:
    """Return the member with the given name.

    :raises BlixardError: NOT_FOUND.
    """
    member = state.members.get(name)
    if member is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no member {name}", field="name")
    return member


def check_local_node(node_ctx: NodeContext, name: str) -> None:
    """Check that `name` is empty or this node; the router forwards calls for other members.

    :raises BlixardError: NOT_FOUND if there is no such member; UNAVAILABLE if `name` is another
        member.
    """
    if name not in ("", node_ctx.node):
        member = require_member(node_ctx.state, name)
        raise BlixardError(
            Code.UNAVAILABLE, f"the request for {member.name} reached {node_ctx.node}: try again"
        )


async def check_quorum_without(node_ctx: NodeContext, member: MemberRecord) -> None:
    """Reject demoting a voter if the remaining reachable voters would not form a quorum.

    :raises BlixardError: FAILED_PRECONDITION if too few voters have become reachable within
        `QUORUM_WAIT_SECONDS`. The wait is needed because a newly elected leader has had no
        responses from its followers yet, so they all look unreachable.
    """
    deadline = asyncio.get_running_loop().time() + QUORUM_WAIT_SECONDS
    while reason := await _quorum_loss_reason(node_ctx, member):
        if asyncio.get_running_loop().time() > deadline:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the cluster would lose quorum without {member.name}: {reason}. Bring those "
                "voters back online, or remove them first",
                field="name",
            )
        await asyncio.sleep(POLL_SECONDS)  # poll, because Raft does not signal follower activity


async def _quorum_loss_reason(node_ctx: NodeContext, member: MemberRecord) -> str:
    raft = require_membership(node_ctx)
    status = raft.status()
    if not status.is_leader or member.id not in status.configuration.voters:
        return ""
    remaining_voters = [node for node in status.configuration.voters if node != member.id]
    active = {node for node, progress in raft.member_progress().items() if progress.active}

    # Raft counts a voter as active for some time after the voter has failed.
    async def responds(voter: int) -> bool:
        if voter == status.node:
            return True
        record = node_ctx.state.member_by_id(voter)
        return voter in active and record is not None and await is_reachable(node_ctx, record.name)

    responses = await asyncio.gather(*map(responds, remaining_voters))
    reachable = set(compress(remaining_voters, responses))
    return no_quorum_reason(remaining_voters, reachable) if remaining_voters else ""


def _reply(node_ctx: NodeContext, name: str) -> r.MemberReply:
    membership = require_membership(node_ctx)
    views = member_views(
        node_ctx.state, membership.status(), membership.member_progress(), node_ctx.clocks
    )
    by_name: dict[str, Member] = {view.name: view for view in views}
    return r.MemberReply(member=by_name.get(name))
