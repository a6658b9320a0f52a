"""Builds the API views of members, including their Raft progress, and of enrolment tokens."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.consensus.raft.membership import Following, Standing
from blixard.model.cluster import Enrolment, Member, MemberClock, MemberState
from blixard.model.member import EnrolmentRecord, MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.members import CAUGHT_UP_ENTRIES
from blixard.state.cluster import ClusterState


def member_views(
    state: ClusterState, standing: Standing, following: Mapping[int, Following], clocks: Clocks
) -> tuple[Member, ...]:
    """Return the views of all members, sorted by name."""
    configuration = standing.configuration
    views = []
    for record in state.members_sorted():
        node = state.nodes.get(record.name)
        here = record.id == standing.node
        seen = following.get(record.id)
        matched = standing.applied if here else standing.commit if seen is None else seen.matched
        views.append(
            Member(
                name=record.name,
                id=record.id,
                role=record.role,
                state=_state(record, standing, seen, described=node is not None),
                leads=record.id == standing.leader,
                votes=record.id in configuration.voters,
                missing_entries=max(0, standing.commit - matched),
                address=record.address,
                version="" if node is None else node.version,
                joined_at_ms=record.joined_at_ms,
                clock=_clock(clocks, record.id),
            )
        )
    return tuple(views)


def _clock(clocks: Clocks, number: int) -> MemberClock | None:
    ahead_ms = clocks.ahead_ms(number)
    if ahead_ms is None:
        return None
    return MemberClock(ahead_ms=ahead_ms, wrong=clocks.wrong(number))


def _state(
    record: MemberRecord, standing: Standing, seen: Following | None, *, described: bool
) -> MemberState:
    number = record.id
    if number == standing.node:
        return MemberState.READY
    if record.role is MemberRole.AGENT and described:
        return MemberState.UNKNOWN  # only the member that the agent follows knows its state
    if number not in {*standing.configuration.voters, *standing.configuration.learners}:
        return MemberState.JOINING
    if seen is None:
        return MemberState.UNKNOWN
    if not seen.matched and number not in standing.configuration.voters:
        return MemberState.JOINING  # no log entry has been replicated to it yet
    if not seen.active:
        return MemberState.UNREACHABLE
    behind = seen.matched + CAUGHT_UP_ENTRIES < standing.commit
    return MemberState.CATCHING_UP if behind else MemberState.READY


def enrolment(record: EnrolmentRecord) -> Enrolment:
    """Return the API view of an enrolment token, without the hash of its secret."""
    return Enrolment(
        id=record.id,
        role=record.role,
        uses_left=record.uses_left,
        created_at_ms=record.created_at_ms,
        expires_at_ms=record.expires_at_ms,
        revoked=record.revoked,
    )
