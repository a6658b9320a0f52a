"""Builds the API views of members, including their Raft progress, and of enrolment tokens."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.cluster import Enrolment, Member, MemberClock, MemberState
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.requests import MemberAddress
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.members import CAUGHT_UP_ENTRIES
from blixard.scheduler.placement.tcp_paths import nodes_without_path
from blixard.state.cluster import ClusterState


def member_views(
    state: ClusterState, status: RaftStatus, followers: Mapping[int, MemberProgress], clocks: Clocks
) -> tuple[Member, ...]:
    """Return the views of all members, sorted by name."""
    configuration = status.configuration
    views = []
    for record in state.members_sorted():
        node = record.witness or state.nodes.get(record.name)
        is_local = record.id == status.node
        progress = followers.get(record.id)
        matched = (
            status.applied if is_local else status.commit if progress is None else progress.matched
        )
        views.append(
            Member(
                name=record.name,
                id=record.id,
                role=record.role,
                state=_member_state(record, status, progress, is_registered=node is not None),
                leads=record.id == status.leader,
                votes=record.id in configuration.voters,
                missing_entries=max(0, status.commit - matched),
                address=record.address,
                version="" if node is None else node.version,
                joined_at_ms=record.joined_at_ms,
                clock=_clock_view(clocks, record.id),
                witness=record.is_witness,
                peer_id=record.peer_id,
                relays=record.relays,
                no_tcp_path_to=tuple(nodes_without_path(state, record.name)),
                standby_addresses=record.addresses[1:],
            )
        )
    return tuple(views)


def _clock_view(clocks: Clocks, member_id: int) -> MemberClock | None:
    ahead_ms = clocks.ahead_ms(member_id)
    if ahead_ms is None:
        return None
    return MemberClock(ahead_ms=ahead_ms, wrong=clocks.is_skewed(member_id))


def _member_state(
    record: MemberRecord,
    status: RaftStatus,
    progress: MemberProgress | None,
    *,
    is_registered: bool,
) -> MemberState:
    member_id = record.id
    if member_id == status.node:
        return MemberState.READY
    if record.role is MemberRole.AGENT and is_registered:
        # An agent node is not part of Raft. The agent copies the log from one other member, and
        # only that member knows the agent's state.
        return MemberState.UNKNOWN
    if member_id not in {*status.configuration.voters, *status.configuration.learners}:
        return MemberState.JOINING
    if progress is None:
        return MemberState.UNKNOWN
    if not progress.matched and member_id not in status.configuration.voters:
        return MemberState.JOINING  # no log entry has been replicated to it yet
    if not progress.active:
        return MemberState.UNREACHABLE
    behind = progress.matched + CAUGHT_UP_ENTRIES < status.commit
    return MemberState.CATCHING_UP if behind else MemberState.READY


def enrolment_view(record: EnrolmentRecord) -> Enrolment:
    """Return the API view of an enrolment token, without the hash of its secret."""
    return Enrolment(
        id=record.id,
        role=record.role,
        uses_left=record.uses_left,
        created_at_ms=record.created_at_ms,
        expires_at_ms=record.expires_at_ms,
        revoked=record.revoked,
        replaces=record.replaces or "",
    )


def address_view(record: MemberRecord) -> MemberAddress:
    """Return the ways in which a member can be reached."""
    return MemberAddress(
        id=record.id,
        name=record.name,
        address=record.address,
        peer_id=record.peer_id,
        relays=record.relays,
    )
