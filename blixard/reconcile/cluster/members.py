"""Plans the leader's next change of the Raft configuration, towards the members table. Pure.

Each step is planned from the current configuration, so a new leader can continue at any point.
Voters change one at a time. A node joins as a learner, so that it delays no commit while it fetches
the log, and is promoted when it has caught up. Departing voters that are unreachable are demoted
first, because they endanger the quorum. Reachable ones are demoted after new voters were added.
Agents are not in the Raft configuration.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import TypeAlias

import msgspec

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle
from blixard.consensus.raft.membership import Following, Standing
from blixard.model.command import (
    FEATURE_LEVEL,
    MEMBERS_LEVEL,
    ActivateLevel,
    AdmitMember,
    Body,
)
from blixard.model.member import MemberRecord, MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import known_to_all

CAUGHT_UP_ENTRIES = 1000
"""A learner at most this many entries behind is promoted. That is a few round trips."""


class HandOver(msgspec.Struct, frozen=True):
    """Transfer leadership to another voter, because the current leader is to lose its vote."""

    to: int


class Waiting(msgspec.Struct, frozen=True):
    """A change is needed but not possible yet, for the given `reason`."""

    reason: str


Step: TypeAlias = ConfChange | HandOver | Waiting
Roles: TypeAlias = Mapping[int, MemberRole]
"""The desired role of each member, by member ID."""


def next_command(state: ClusterState, founder: MemberRecord) -> Body | None:
    """Return the command that must precede configuration changes, or None if none is due.

    :param founder: the leader itself, to be admitted as the only voter if there are no members yet.
    """
    level = min(known_to_all(state), FEATURE_LEVEL)
    if level > state.level:
        return ActivateLevel(level=level)
    if not state.members and state.level >= MEMBERS_LEVEL:
        return AdmitMember(member=founder, level=FEATURE_LEVEL)
    return None


def next_step(roles: Roles, standing: Standing, following: Mapping[int, Following]) -> Step | None:
    """Return the leader's next step, or None if the configuration matches the roles."""
    configuration = standing.configuration
    if not roles:
        return None
    if configuration.voters_outgoing:
        return Waiting("another membership change is in progress")
    waiting = None
    for step in _steps(roles, standing, following):
        if not isinstance(step, Waiting):
            return step
        waiting = waiting or step
    return waiting


def _steps(roles: Roles, standing: Standing, following: Mapping[int, Following]) -> Iterator[Step]:
    """Yield all remaining steps, most urgent first."""
    voters, learners = standing.configuration.voters, standing.configuration.learners
    answering = {node for node, seen in following.items() if seen.active} | {standing.node}
    leaving = [node for node in voters if roles.get(node) is not MemberRole.VOTER]
    for node in leaving:
        if node not in answering:
            yield _take_vote(node, roles, voters, answering)
    agents = {node for node, role in roles.items() if role is MemberRole.AGENT}
    for node in sorted(roles.keys() - {*voters, *learners} - agents):
        yield _change(ConfChangeOp.ADD_LEARNER, node)
    for node in learners:
        if node not in roles:
            yield _change(ConfChangeOp.REMOVE, node)
        elif node in agents:
            # The node must first learn from the log that it is an agent. It then stops answering.
            busy = Waiting("a new agent is still replicating the Raft log")
            yield busy if node in answering else _change(ConfChangeOp.REMOVE, node)
        elif roles[node] is MemberRole.VOTER:
            yield _vote_for(node, standing.commit, following.get(node))
    for node in leaving:
        if node in answering and node != standing.node:
            yield _take_vote(node, roles, voters, answering)
    if standing.node in leaving:
        yield _hand_over([node for node in voters if node not in leaving], following)


def why_undecided(voters: Collection[int], answering: Collection[int]) -> str:
    """Return why the reachable nodes among `voters` are not a quorum, or '' if they are."""
    unreachable = [voter for voter in voters if voter not in answering]
    if len(voters) - len(unreachable) > len(voters) // 2:
        return ""
    return f"{len(unreachable)} of the {len(voters)} remaining voters are unreachable"


def _vote_for(node: int, commit: int, seen: Following | None) -> Step:
    if seen is None or not seen.active or not seen.matched:  # A newly added node counts as active.
        return Waiting("a new voter has not responded yet")
    if seen.matched + CAUGHT_UP_ENTRIES < commit:
        return Waiting(f"a new voter has replicated {seen.matched} of {commit} log entries")
    return _change(ConfChangeOp.ADD_VOTER, node)


def _take_vote(
    node: int, roles: Roles, voters: Collection[int], answering: Collection[int]
) -> Step:
    # Checked for unreachable voters too: a new leader has not heard from any voter yet, and must
    # not treat them all as failed.
    if reason := why_undecided([voter for voter in voters if voter != node], answering):
        return Waiting(reason)
    return _change(ConfChangeOp.ADD_LEARNER if node in roles else ConfChangeOp.REMOVE, node)


def _hand_over(successors: list[int], following: Mapping[int, Following]) -> Step:
    known = {node: following[node] for node in successors if node in following}
    ready = [node for node, seen in known.items() if seen.active]
    if not ready:
        return Waiting("no other voter can take over as leader")
    return HandOver(max(ready, key=lambda node: (known[node].matched, -node)))


def _change(op: ConfChangeOp, node: int) -> ConfChange:
    return ConfChange(changes=(ConfChangeSingle(op, node),))
