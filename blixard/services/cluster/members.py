"""Implements MemberService: cluster membership, Raft roles and leadership transfer.

The handlers change the members table. The leader then updates the Raft configuration to match.
"""

from __future__ import annotations

import asyncio

from blixard.consensus.raft.membership import Membership
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord, MemberRole
from blixard.reconcile.cluster.members import why_undecided
from blixard.scheduler.placement import replica_warnings
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.cluster.reachability import as_heard_here
from blixard.services.replication.last_copies import check_before_removal
from blixard.services.views.members import member_views
from blixard.state.cluster import ClusterState

HEARING_SECONDS = 3.0
LOOK_SECONDS = 0.1


def membership(core: Core) -> Membership:
    """Return the membership interface. :raises BlixardError: UNSUPPORTED if the engine has none."""
    if core.cluster_ports.membership is None:
        raise BlixardError(
            Code.UNSUPPORTED, "the consensus engine of this cluster does not manage membership"
        )
    return core.cluster_ports.membership


class MemberService:
    """The membership handlers. Requests identify members by name."""

    async def list_members(self, ctx: Request, request: r.ListMembersRequest) -> r.ListMembersReply:
        """List the members by name, as this node sees them. Works without a leader."""
        state, log = ctx.core.state, membership(ctx.core)
        leader = state.member_of(log.standing().leader)
        members = member_views(state, log.standing(), log.following(), ctx.core.clocks)
        if leader is None:
            members = await as_heard_here(ctx.core, members)
        return r.ListMembersReply(
            members=members,
            leader="" if leader is None else leader.name,
            level=state.level,
        )

    async def set_member_role(self, ctx: Request, request: r.SetMemberRoleRequest) -> r.MemberReply:
        """Set a member's role to voter, learner or agent. The change takes effect later."""
        role = request.role
        assert role is not None, "validation requires a role"
        log = membership(ctx.core)
        if role is not MemberRole.VOTER and ctx.repeated() is None:
            await check_not_needed(log, known(ctx.core.state, request.name))

        def decide(state: ClusterState) -> Decision:
            member = known(state, request.name)
            if member.role is role:
                return Decision(body=None)
            return Decision(body=c.ChangeMember(name=member.name, role=role))

        await ctx.commit(decide)
        return _reply(ctx.core, request.name)

    async def remove_member(self, ctx: Request, request: r.RemoveMemberRequest) -> r.MemberReply:
        """Remove a member. A voter is first demoted to learner.

        After the removal the other nodes ignore the member. If Raft still counted its vote at that
        point, the cluster could lose quorum.
        """
        if ctx.repeated() is None and not request.data_lost:
            await check_before_removal(ctx.core, request.name)
        if ctx.repeated() is None and request.name in ctx.core.state.members:
            await self._take_vote(ctx, request)

        def decide(state: ClusterState) -> Decision:
            member = state.members.get(request.name)
            number = 0 if member is None else member.id
            return Decision(
                body=c.RemoveMember(name=request.name, id=number, data_lost=request.data_lost),
                memo="\n".join(replica_warnings.on_removal(state, request.name)).encode(),
            )

        outcome = await ctx.commit(decide)
        assert outcome is not None, "decide always returns a command"
        return r.MemberReply(warnings=tuple(outcome.memo.decode().splitlines()))

    async def _take_vote(self, ctx: Request, request: r.RemoveMemberRequest) -> None:
        log, member = membership(ctx.core), known(ctx.core.state, request.name)
        demoted = c.ChangeMember(name=member.name, role=MemberRole.LEARNER)
        removed = c.RemoveMember(name=member.name, id=member.id, data_lost=request.data_lost)
        ctx.rehearse(demoted, removed)
        if member.name == (ctx.call.asked or ctx.core.node):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{member.name} cannot remove itself, because it would not learn the result: send "
                "the request to another node",
                field="name",
            )
        if member.role is MemberRole.VOTER:
            await check_not_needed(log, member)
            await ctx.note(demoted)
        async for standing in log.standings():
            if member.id not in standing.configuration.voters:
                break
        if member.name == ctx.core.node and not log.standing().leads:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"{member.name} has transferred leadership so that the next leader can remove it",
                retry_after=0.1,
            )

    async def transfer_leadership(
        self, ctx: Request, request: r.TransferLeadershipRequest
    ) -> r.MemberReply:
        """Transfer leadership to a voter, and return once that voter is the leader."""
        log, member = membership(ctx.core), known(ctx.core.state, request.name)
        if member.id not in log.standing().configuration.voters:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{member.name} is not a voter and cannot become the leader: promote it first",
                field="name",
            )
        if log.standing().leader != member.id:
            await log.transfer(member.id)
        return _reply(ctx.core, request.name)

    async def locate_member(
        self, ctx: Request, request: r.LocateMemberRequest
    ) -> r.LocateMemberReply:
        """Try a new address for a member. Once reached, the member informs the other nodes."""
        core, member = ctx.core, known(ctx.core.state, request.name)
        if member.name == core.node:
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"{core.node} takes its own address from its settings: give it the addresses of "
                "the other nodes instead",
                field="name",
            )
        core.cluster_ports.peers.locate(member.id, request.address)
        try:
            await core.ask(member.name, r.HealthCheckRequest())
        except BlixardError as error:
            return r.LocateMemberReply(error=error.message)
        return r.LocateMemberReply()


def known(state: ClusterState, name: str) -> MemberRecord:
    """Return the member with the given name. :raises BlixardError: NOT_FOUND."""
    member = state.members.get(name)
    if member is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no member {name}", field="name")
    return member


def check_here(core: Core, name: str) -> None:
    """Check that `name` is empty or this node; the router forwards calls for other members.

    :raises BlixardError: NOT_FOUND if there is no such member; UNAVAILABLE for another member.
    """
    if name not in ("", core.node):
        member = known(core.state, name)
        raise BlixardError(
            Code.UNAVAILABLE, f"the request for {member.name} reached {core.node}: try again"
        )


async def check_not_needed(log: Membership, member: MemberRecord) -> None:
    """Reject demoting a voter if the remaining reachable voters would not form a quorum.

    :raises BlixardError: FAILED_PRECONDITION, but only after `HEARING_SECONDS`, because a newly
        elected leader has not had responses from its followers yet.
    """
    until = asyncio.get_running_loop().time() + HEARING_SECONDS
    while reason := _why_needed(log, member):
        if asyncio.get_running_loop().time() > until:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the cluster would lose quorum without {member.name}: {reason}. Bring those "
                "voters back online, or remove them first",
                field="name",
            )
        await asyncio.sleep(LOOK_SECONDS)  # follower activity has no change notification


def _why_needed(log: Membership, member: MemberRecord) -> str:
    standing = log.standing()
    if not standing.leads or member.id not in standing.configuration.voters:
        return ""
    answering = {node for node, seen in log.following().items() if seen.active} | {standing.node}
    left = [node for node in standing.configuration.voters if node != member.id]
    return why_undecided(left, answering) if left else ""


def _reply(core: Core, name: str) -> r.MemberReply:
    log = membership(core)
    views = member_views(core.state, log.standing(), log.following(), core.clocks)
    found: dict[str, Member] = {view.name: view for view in views}
    return r.MemberReply(member=found.get(name))
