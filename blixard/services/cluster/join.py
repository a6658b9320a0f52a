"""Implements joining and leaving a cluster, and issuing certificates to its nodes."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

import structlog
from msgspec import UNSET, UnsetType

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import (
    MEMBER_ID_MAX,
    MemberPaths,
    MemberRecord,
    MemberRole,
    WitnessRecord,
)
from blixard.security import enrolment
from blixard.security.certificate_request import read_request
from blixard.security.issuing import IssuedCredentials
from blixard.security.node_identity import NodeIdentity
from blixard.services.audit.service import record_denied
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.base.ports import ClusterSwitch
from blixard.services.cluster.replacement import check_replaceable
from blixard.services.replication.last_copies import check_before_leaving
from blixard.services.views.members import address_view
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal
from blixard.state.nodes.enrolments import enrolment_blocker
from blixard.state.results import FUTURE_SLACK_MS

_log = structlog.get_logger(__name__)

_CALL_ERROR_CODES = (
    Code.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED,
    Code.UNAUTHENTICATED,
    Code.PERMISSION_DENIED,
)


async def join_cluster(ctx: CallContext, request: r.JoinClusterRequest) -> r.JoinClusterReply:
    """Admit a host as a member, and return its certificate, its peers and cluster secrets.

    A retry with the same request ID returns the same member ID and a certificate for the same key,
    and does not consume another use of the enrolment token.
    """
    node_ctx = ctx.node_ctx
    if request.renew and ctx.stored_outcome() is None:
        _check_renewal_token(ctx)
    try:
        peer_id = _validate_join(node_ctx, request)
        await in_thread(
            partial(node_ctx.cluster_ports.issuer.check, node_ctx.state.cluster_id, _now(node_ctx))
        )
        renewing = (
            _member_to_renew(node_ctx.state, request.name, peer_id) if request.renew else None
        )
    except BlixardError as error:
        record_denied(node_ctx, ctx.call, error)
        raise
    if renewing is not None:
        return await _renew_with_token(ctx, request, renewing)

    witness = WitnessRecord(version=request.version, level=request.level)

    def decide(state: ClusterState) -> Decision:
        enrolment = state.enrolments.get(ctx.call.principal.name)
        is_replacement = enrolment is not None and enrolment.replaces
        if not is_replacement and (admitted := _interrupted_rejoin(state, request, peer_id)):
            _check_renewal_token(ctx)
            spend = c.RevokeEnrolment(id=ctx.call.principal.name)
            return Decision(body=spend, memo=str(admitted.id).encode())
        member = MemberRecord(
            name=request.name,
            id=_generate_member_id(node_ctx, state),
            role=MemberRole.LEARNER if enrolment is None else enrolment.role,
            address=request.address,
            witness=witness if request.witness else UNSET,
            paths=_member_paths(state, request, peer_id),
            unscanned=_storage_to_scan(state, request),
        )
        body = c.AdmitMember(member=member, level=request.level, enrolment=ctx.call.principal.name)
        return Decision(body=body, memo=str(member.id).encode())

    if request.shows and not request.relay_connected and ctx.stored_outcome() is None:
        ctx.dry_run(decide(node_ctx.state).body)
        if problem := await node_ctx.cluster_ports.check_reachable(request.address, request.shows):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{node_ctx.node} cannot reach {request.name} at its advertised address: "
                f"{problem}. Set cluster.advertise_address on {request.name} to an address that "
                "the other nodes can connect to, open that port, and join again. A host behind "
                "NAT needs a working transport.iroh.home_relay instead",
                field="address",
            )
    token = node_ctx.state.enrolments.get(ctx.call.principal.name)
    if token is not None and token.replaces and ctx.stored_outcome() is None:
        ctx.dry_run(decide(node_ctx.state).body)
        # The member can have returned since the token was created.
        await check_replaceable(node_ctx, node_ctx.state.members[request.name])
    outcome = await ctx.commit(decide)
    assert outcome is not None, "decide always returns a command"
    state, member_id = node_ctx.state, int(outcome.memo)
    member = state.member_by_id(member_id)
    if member is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{request.name} joined as member {member_id} but has since been removed: join again",
        )
    issued = await _issue_certificate(node_ctx, request.certificate_request, member)
    return r.JoinClusterReply(
        cluster_id=state.cluster_id,
        id=member_id,
        incarnation=node_ctx.cluster_ports.incarnation,
        certificate=issued.certificate.decode(),
        ca_certificate=issued.ca_certificate.decode(),
        secrets=issued.secrets,
        members=tuple(
            address_view(peer)
            for peer in state.members_sorted()
            if peer.id != member_id and peer.role is not MemberRole.AGENT
        ),
        agent=member.role is MemberRole.AGENT,
    )


def _storage_to_scan(
    state: ClusterState, request: r.JoinClusterRequest
) -> tuple[str, ...] | UnsetType:
    """Return the storage in which a joining host can have data from an earlier membership."""
    if request.witness:
        return UNSET
    local = (pool for pool in state.pools.values() if not pool.spec.shared)
    return ("", *sorted(pool.id for pool in local if pool.spec.includes(request.name)))


def _interrupted_rejoin(
    state: ClusterState, request: r.JoinClusterRequest, peer_id: str
) -> MemberRecord | None:
    """Return the member that a recovered cluster has admitted for the caller's unfinished join.

    Removing that member would delete the records of its VMs. Its Raft ID is still unused, because a
    host keeps the peer key only of an unfinished join. A host with relays always keeps its key.
    """
    member = state.members.get(request.name)
    if member is None or not peer_id or request.relays or not needs_scan(state, member.name):
        return None
    admitted = (member.peer_id, member.address, member.is_witness)
    return member if admitted == (peer_id, request.address, request.witness) else None


def _check_renewal_token(ctx: CallContext) -> None:
    """Raise UNAUTHENTICATED unless the caller's token is usable, and has a single use left."""
    token = ctx.node_ctx.state.enrolments.get(ctx.call.principal.name)
    blocker = enrolment_blocker(token, ctx.node_ctx.now_ms())
    if not blocker and token is not None and token.uses_left > 1:
        blocker = "the enrolment token is for several hosts, and a renewal would revoke it"
    if blocker:
        why = f"{blocker}: run 'blixard cluster token create' on another node"
        raise BlixardError(Code.UNAUTHENTICATED, why, field="token")


def _member_to_renew(state: ClusterState, name: str, peer_id: str) -> MemberRecord:
    """Return the member whose certificate the caller may renew.

    A token alone must not suffice, or a token for an agent could take over a voter's identity.

    :raises BlixardError: unless the caller has the member's peer key.
    """
    member = state.members.get(name)
    if member is None:
        why = f"there is no member {name}: see docs/operations/certificates.md"
        raise BlixardError(Code.NOT_FOUND, why, field="name")
    if not peer_id or peer_id != member.peer_id:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"this host does not have the peer key of {name}: restore pki/peer.key, or see "
            "docs/operations/certificates.md",
            field="certificate_request",
        )
    return member


async def _renew_with_token(
    ctx: CallContext, request: r.JoinClusterRequest, member: MemberRecord
) -> r.JoinClusterReply:
    """Issue a certificate without the cluster's secrets, which the member already has.

    A node that was off during an upgrade keeps the upgrade from finishing, so a renewal must work
    without any new feature.
    """
    await ctx.commit(lambda _: Decision(body=c.RevokeEnrolment(id=ctx.call.principal.name)))
    issued = await _issue_certificate(ctx.node_ctx, request.certificate_request, member)
    _log.info("renewed a node's certificate", node=member.name, token_id=ctx.call.principal.name)
    return r.JoinClusterReply(
        cluster_id=ctx.node_ctx.state.cluster_id,
        id=member.id,
        certificate=issued.certificate.decode(),
        ca_certificate=issued.ca_certificate.decode(),
    )


async def renew_certificate(
    ctx: CallContext, request: r.RenewCertificateRequest
) -> r.RenewCertificateReply:
    """Issue a new certificate to the calling member."""
    member = ctx.node_ctx.state.members.get(ctx.call.entry_node)
    if member is None:
        raise BlixardError(
            Code.PERMISSION_DENIED, "only nodes of the cluster can renew a certificate"
        )
    issued = await _issue_certificate(ctx.node_ctx, request.certificate_request, member)
    return r.RenewCertificateReply(certificate=issued.certificate.decode(), secrets=issued.secrets)


async def enter_cluster(ctx: CallContext, request: r.EnterClusterRequest) -> r.EnterClusterReply:
    """Make this node join another cluster.

    The node must be the only node of its current cluster, and must have no data that it would lose.
    These conditions do not apply if the node rejoins its own cluster, for example after the node
    was removed or the cluster was recovered without the node.
    """
    is_rejoining = enrolment.parse(request.enrolment_token).pins(ctx.node_ctx.ca_sha256)
    if not is_rejoining and (blocker := join_blocker(ctx.node_ctx.state, ctx.node_ctx.node)):
        raise BlixardError(Code.FAILED_PRECONDITION, blocker)
    return await join_unchecked(ctx.node_ctx.cluster_ports.cluster_switch, request)


async def join_unchecked(
    cluster_switch: ClusterSwitch, request: r.EnterClusterRequest
) -> r.EnterClusterReply:
    """Join a cluster without checking whether this node has data that it would lose.

    :raises BlixardError: if joining fails.
    """
    try:
        identity = await cluster_switch.join(request.addresses, request.enrolment_token)
    except BlixardError as error:
        if error.code not in _CALL_ERROR_CODES:
            raise
        # The error comes from this node's call to the other cluster. Change the error code, because
        # the client would otherwise think that its own call to this node was refused or timed out.
        raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
    return r.EnterClusterReply(
        cluster_id=identity.cluster_id, name=identity.name, id=identity.number
    )


async def leave_cluster(ctx: CallContext, request: r.LeaveClusterRequest) -> r.LeaveClusterReply:
    """Start a new single-node cluster on this node, after its old cluster has removed it."""
    node_ctx, state = ctx.node_ctx, ctx.node_ctx.state
    if list(state.members) == [node_ctx.node]:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{node_ctx.node} is the only node of its cluster"
        )
    if node_ctx.node in state.members and not request.removed:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node_ctx.node} is still a member according to its own state: first remove it by "
            "using another node",
            field="removed",
        )
    if not request.data_lost:
        check_before_leaving(state, node_ctx.node)
    if not request.data_lost and (contents := removal.describe_data_loss(state, node_ctx.node)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node_ctx.node} still has {contents}",
            field="data_lost",
            reason=Reason.NODE_HAS_VMS if state.vms_by_node.get(node_ctx.node) else "",
        )
    await node_ctx.cluster_ports.cluster_switch.leave()
    return r.LeaveClusterReply()


def join_blocker(state: ClusterState, node: str) -> str:
    """Describe what a node would lose by joining another cluster; return '' if nothing."""
    if others := [name for name in (*state.members, *state.nodes) if name != node]:
        return (
            f"{node} is in a cluster with {', '.join(sorted(set(others)))}: before it joins "
            "another cluster, remove it from that cluster, and run blixard cluster leave on this "
            "node"
        )
    if contents := removal.describe_data_loss(state, node):
        return f"{node} has {contents}: delete them before the node joins another cluster"
    return ""


async def _issue_certificate(
    node_ctx: NodeContext, certificate_request: str, member: MemberRecord
) -> IssuedCredentials:
    identity = NodeIdentity(
        cluster_id=node_ctx.state.cluster_id, name=member.name, number=member.id
    )
    csr = read_request(certificate_request.encode())
    voter = member.role is MemberRole.VOTER
    return await in_thread(
        partial(
            node_ctx.cluster_ports.issuer.issue,
            csr,
            identity,
            voter=voter,
            witness=member.is_witness,
            now=_now(node_ctx),
        )
    )


def _validate_join(node_ctx: NodeContext, request: r.JoinClusterRequest) -> str:
    """Run the checks that need no cluster state.

    :returns: the joining host's verified peer ID from its certificate request, or '' if the request
        has none.
    :raises BlixardError: for a bad name, key or clock.
    """
    csr = read_request(request.certificate_request.encode())
    if csr.name != request.name:
        raise invalid(
            "certificate_request",
            f"is for {csr.name!r}, but the joining node is {request.name!r}",
        )
    ahead_ms = request.now_ms - node_ctx.now_ms()
    if abs(ahead_ms) > FUTURE_SLACK_MS:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the clock of {request.name} is {abs(ahead_ms) // 1000} s "
            f"{'ahead of' if ahead_ms > 0 else 'behind'} the cluster's time: correct the clock "
            "first",
            field="now_ms",
        )
    return csr.peer_id


def _member_paths(
    state: ClusterState, request: r.JoinClusterRequest, peer_id: str
) -> MemberPaths | UnsetType:
    """Return the peer ID and the relays to store in a new member's record.

    :raises BlixardError: ALREADY_EXISTS if another member has the same peer ID.
    """
    if not peer_id:
        return UNSET
    for member in state.members.values():
        if member.peer_id == peer_id and member.name != request.name:
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"{request.name} has the same peer ID as {member.name}, as a cloned host would: "
                f"delete pki/peer.key in the data directory of {request.name}, restart its "
                "daemon, and join again",
                field="certificate_request",
            )
    return MemberPaths(peer_id, request.relays)


def _generate_member_id(node_ctx: NodeContext, state: ClusterState) -> int:
    """Return a random member ID that has never been used in this cluster."""
    while True:
        member_id = int.from_bytes(node_ctx.random(8), "big") % MEMBER_ID_MAX + 1
        if state.member_by_id(member_id) is None and member_id not in state.removed_members:
            return member_id


def _now(node_ctx: NodeContext) -> datetime:
    return datetime.fromtimestamp(node_ctx.now_ms() / 1000, UTC)
