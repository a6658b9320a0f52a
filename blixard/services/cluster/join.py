"""Implements joining and leaving a cluster, and issuing certificates to its nodes."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.member import MEMBER_ID_MAX, MemberRecord, MemberRole
from blixard.security import enrolment
from blixard.security.certificate_request import read_request
from blixard.security.issuing import Issued
from blixard.security.node_identity import NodeIdentity
from blixard.services.audit.service import record_denied
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.base.ports import Moves
from blixard.services.replication.last_copies import check_before_leaving
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal
from blixard.state.results import FUTURE_SLACK_MS

_ABOUT_THE_CALL = (
    Code.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED,
    Code.UNAUTHENTICATED,
    Code.PERMISSION_DENIED,
)


async def join_cluster(ctx: Request, request: r.JoinClusterRequest) -> r.JoinClusterReply:
    """Admit a host as a member, and return its certificate, the secrets and its peers.

    A retry with the same request ID returns the same member number and a certificate for the same
    key, and does not consume another use of the enrolment token.
    """
    core = ctx.core
    try:
        _examine(core, request)
        await in_thread(partial(core.cluster_ports.issuer.check, core.state.cluster_id, _now(core)))
    except BlixardError as error:
        record_denied(core, ctx.call, error)
        raise

    def decide(state: ClusterState) -> Decision:
        enrolment = state.enrolments.get(ctx.call.principal.name)
        member = MemberRecord(
            name=request.name,
            id=_draw(core, state),
            role=MemberRole.LEARNER if enrolment is None else enrolment.role,
            address=request.address,
        )
        body = c.AdmitMember(member=member, level=request.level, enrolment=ctx.call.principal.name)
        return Decision(body=body, memo=str(member.id).encode())

    if request.shows and ctx.repeated() is None:
        ctx.rehearse(decide(core.state).body)
        if why := await core.cluster_ports.look_back(request.address, request.shows):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{core.node} cannot reach {request.name} at its advertised address: {why}. Set "
                f"cluster.advertise_address on {request.name} to an address that the other nodes "
                "can connect to, open that port, and join again",
                field="address",
            )
    outcome = await ctx.commit(decide)
    assert outcome is not None, "decide always returns a command"
    state, number = core.state, int(outcome.memo)
    member = state.member_of(number)
    if member is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{request.name} joined as member {number} but has since been removed: join again",
        )
    issued = await _issue(core, request.certificate_request, member)
    return r.JoinClusterReply(
        cluster_id=state.cluster_id,
        id=number,
        incarnation=core.cluster_ports.incarnation,
        certificate=issued.certificate.decode(),
        ca_certificate=issued.ca_certificate.decode(),
        secrets=issued.secrets,
        members=tuple(
            r.MemberAddress(id=peer.id, name=peer.name, address=peer.address)
            for peer in state.members_sorted()
            if peer.id != number and peer.role is not MemberRole.AGENT
        ),
        agent=member.role is MemberRole.AGENT,
    )


async def renew_certificate(
    ctx: Request, request: r.RenewCertificateRequest
) -> r.RenewCertificateReply:
    """Issue a new certificate to the calling member."""
    member = ctx.core.state.members.get(ctx.call.asked)
    if member is None:
        raise BlixardError(
            Code.PERMISSION_DENIED, "only nodes of the cluster can renew a certificate"
        )
    issued = await _issue(ctx.core, request.certificate_request, member)
    return r.RenewCertificateReply(certificate=issued.certificate.decode(), secrets=issued.secrets)


async def enter_cluster(ctx: Request, request: r.EnterClusterRequest) -> r.EnterClusterReply:
    """Make this node join another cluster. The node must be empty and its cluster's only node.

    That condition does not apply to rejoining its own cluster, which removed the node or was
    recovered without it.
    """
    again = enrolment.parse(request.enrolment_token).pins(ctx.core.ca_sha256)
    if not again and (why := why_not_entered(ctx.core.state, ctx.core.node)):
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    return await entered(ctx.core.cluster_ports.moves, request)


async def entered(moves: Moves, request: r.EnterClusterRequest) -> r.EnterClusterReply:
    """Join a cluster without checking for data loss. :raises BlixardError: if joining fails."""
    try:
        identity = await moves.enter(request.addresses, request.enrolment_token)
    except BlixardError as error:
        if error.code not in _ABOUT_THE_CALL:
            raise
        # The error concerns this node's call. With its code, the client would misread it as
        # concerning the client's own call.
        raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
    return r.EnterClusterReply(
        cluster_id=identity.cluster_id, name=identity.name, id=identity.number
    )


async def leave_cluster(ctx: Request, request: r.LeaveClusterRequest) -> r.LeaveClusterReply:
    """Make this node, which its cluster has removed, start a new single-node cluster."""
    core, state = ctx.core, ctx.core.state
    if list(state.members) == [core.node]:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{core.node} is the only node of its cluster")
    if core.node in state.members and not request.removed:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{core.node} is still a member according to its own state: first remove it by using "
            "another node",
            field="removed",
        )
    if not request.data_lost:
        check_before_leaving(state, core.node)
    if not request.data_lost and (contents := removal.described(state, core.node)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{core.node} still has {contents}",
            field="data_lost",
            reason=Reason.NODE_HAS_VMS if state.residents.get(core.node) else "",
        )
    await core.cluster_ports.moves.leave()
    return r.LeaveClusterReply()


def why_not_entered(state: ClusterState, node: str) -> str:
    """Describe what a node would lose by joining another cluster; return '' if nothing."""
    if others := [name for name in (*state.members, *state.nodes) if name != node]:
        return (
            f"{node} is in a cluster with {', '.join(sorted(set(others)))}: before it joins "
            "another cluster, remove it from that cluster, and run blixard cluster leave on this "
            "node"
        )
    if contents := removal.described(state, node):
        return f"{node} has {contents}: delete them before the node joins another cluster"
    return ""


async def _issue(core: Core, certificate_request: str, member: MemberRecord) -> Issued:
    identity = NodeIdentity(cluster_id=core.state.cluster_id, name=member.name, number=member.id)
    requested = read_request(certificate_request.encode())
    voter = member.role is MemberRole.VOTER
    return await in_thread(
        partial(core.cluster_ports.issuer.issue, requested, identity, voter=voter, now=_now(core))
    )


def _examine(core: Core, request: r.JoinClusterRequest) -> None:
    """Run the checks that need no state. :raises BlixardError: for a bad name, key or clock."""
    requested = read_request(request.certificate_request.encode())
    if requested.name != request.name:
        raise invalid(
            "certificate_request",
            f"is for {requested.name!r}, but the joining node is {request.name!r}",
        )
    ahead_ms = request.now_ms - core.now_ms()
    if abs(ahead_ms) > FUTURE_SLACK_MS:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the clock of {request.name} is {abs(ahead_ms) // 1000} s "
            f"{'ahead of' if ahead_ms > 0 else 'behind'} the cluster's time: correct the clock "
            "first",
            field="now_ms",
        )


def _draw(core: Core, state: ClusterState) -> int:
    """Return a random member number that has never been used in this cluster."""
    while True:
        number = int.from_bytes(core.random(8), "big") % MEMBER_ID_MAX + 1
        if state.member_of(number) is None and number not in state.removed_members:
            return number


def _now(core: Core) -> datetime:
    return datetime.fromtimestamp(core.now_ms() / 1000, UTC)
