"""Plans the next change that makes the Raft configuration match the members table. Pure.

The members table is the part of the replicated state that lists each node's desired role. Each step
is planned from the current configuration, so a new leader can continue at any point. Voters change
one at a time. A node joins as a learner, so that it delays no commit while it fetches the log, and
is promoted when it has caught up. Departing voters that are unreachable are demoted first, because
they endanger the quorum. Departing voters that are reachable are demoted only after the new voters
have been added. Agent nodes copy the log without being in the Raft configuration.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import TypeAlias

import msgspec

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.replicated.commands import (
    FEATURE_LEVEL,
    ActivateLevel,
    AdmitMember,
    Body,
)
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import common_level, is_too_old_to_serve

CAUGHT_UP_ENTRIES = 1000
"""A learner is promoted once it lags by at most this many entries.

Replicating that many entries takes only a few round trips.
"""


class TransferLeadership(msgspec.Struct, frozen=True):
    """Transfer leadership to another voter, because the current leader is to lose its vote."""

    to: int


class Wait(msgspec.Struct, frozen=True):
    """A change is needed but not possible yet, for the given `reason`."""

    reason: str


Step: TypeAlias = ConfChange | TransferLeadership | Wait
Roles: TypeAlias = Mapping[int, MemberRole]
"""The desired role of each member, by member ID."""


def next_command(state: ClusterState, bootstrap_member: MemberRecord) -> Body | None:
    """Return the command that must precede configuration changes, or None if none is due.

    :param bootstrap_member: the leader itself, to be admitted as the only voter if there are no
        members yet.
    """
    level = min(common_level(state), FEATURE_LEVEL)
    if level > state.level:
        return ActivateLevel(level=level)
    if not state.members and not is_too_old_to_serve(state):
        return AdmitMember(member=bootstrap_member, level=FEATURE_LEVEL)
    return None


def next_step(
    roles: Roles, status: RaftStatus, followers: Mapping[int, MemberProgress]
) -> Step | None:
    """Return the leader's next step, or None if the configuration matches the roles."""
    configuration = status.configuration
    if not roles:
        return None
    if configuration.voters_outgoing:
        return Wait("another membership change is in progress")
    waiting = None
    for step in _remaining_steps(roles, status, followers):
        if not isinstance(step, Wait):
            return step
        waiting = waiting or step
    return waiting


def _remaining_steps(
    roles: Roles, status: RaftStatus, followers: Mapping[int, MemberProgress]
) -> Iterator[Step]:
    """Yield all remaining steps, most urgent first."""
    voters, learners = status.configuration.voters, status.configuration.learners
    answering = {node for node, progress in followers.items() if progress.active} | {status.node}
    leaving = [node for node in voters if roles.get(node) is not MemberRole.VOTER]
    for node in leaving:
        if node not in answering:
            yield _demotion_step(node, roles, voters, answering)
    agents = {node for node, role in roles.items() if role is MemberRole.AGENT}
    for node in sorted(roles.keys() - {*voters, *learners} - agents):
        yield _conf_change(ConfChangeOp.ADD_LEARNER, node)
    for node in learners:
        if node not in roles:
            yield _conf_change(ConfChangeOp.REMOVE, node)
        elif node in agents:
            # Keep replicating to the learner until it has read from the log that it is now an agent
            # node. It then stops answering Raft messages, and can be removed.
            busy = Wait("a new agent node is still acting as a Raft learner")
            yield busy if node in answering else _conf_change(ConfChangeOp.REMOVE, node)
        elif roles[node] is MemberRole.VOTER:
            yield _promotion_step(node, status.commit, followers.get(node))
    for node in leaving:
        if node in answering and node != status.node:
            yield _demotion_step(node, roles, voters, answering)
    if status.node in leaving:
        yield _leadership_transfer_step([node for node in voters if node not in leaving], followers)


def witness_step(
    state: ClusterState, status: RaftStatus, followers: Mapping[int, MemberProgress]
) -> TransferLeadership | None:
    """Return a leadership transfer if the leader is a witness and another voter can take over.

    A witness is a voter that runs no VMs. If no voter can take over yet, the result is None rather
    than `Wait`. The witness then continues with membership changes, which may promote a successor.
    """
    leader = state.member_by_id(status.node)
    if leader is None or not leader.is_witness:
        return None
    successors = [
        member
        for member in state.voters()
        if member.is_full_voter and member.id in status.configuration.voters
    ]
    # A leader with a slow disk could hand leadership back to the witness.
    for members in ([member for member in successors if not member.slow_flush_ms], successors):
        step = _leadership_transfer_step([member.id for member in members], followers)
        if isinstance(step, TransferLeadership):
            return step
    return None


def no_quorum_reason(voters: Collection[int], reachable: Collection[int]) -> str:
    """Return why the reachable nodes among `voters` are not a quorum, or '' if they are."""
    unreachable = [voter for voter in voters if voter not in reachable]
    if len(voters) - len(unreachable) > len(voters) // 2:
        return ""
    return f"{len(unreachable)} of the {len(voters)} remaining voters are unreachable"


def _promotion_step(node: int, commit: int, progress: MemberProgress | None) -> Step:
    # A newly added node counts as active before it has answered, so `matched` is checked too.
    if progress is None or not progress.active or not progress.matched:
        return Wait("a new voter has not responded yet")
    if progress.matched + CAUGHT_UP_ENTRIES < commit:
        return Wait(f"a new voter has replicated {progress.matched} of {commit} log entries")
    return _conf_change(ConfChangeOp.ADD_VOTER, node)


def _demotion_step(
    node: int, roles: Roles, voters: Collection[int], reachable: Collection[int]
) -> Step:
    # The remaining voters must have a reachable quorum, even if `node` itself seems to have failed.
    # A new leader has not heard from any voter yet, and without this check would demote all
    # departing voters as if they had failed.
    if reason := no_quorum_reason([voter for voter in voters if voter != node], reachable):
        return Wait(reason)
    return _conf_change(ConfChangeOp.ADD_LEARNER if node in roles else ConfChangeOp.REMOVE, node)


def _leadership_transfer_step(
    successors: list[int], followers: Mapping[int, MemberProgress]
) -> Step:
    known = {node: followers[node] for node in successors if node in followers}
    ready = [node for node, progress in known.items() if progress.active]
    if not ready:
        return Wait("no other voter can take over as leader")
    return TransferLeadership(max(ready, key=lambda node: (known[node].matched, -node)))


def _conf_change(op: ConfChangeOp, node: int) -> ConfChange:
    return ConfChange(changes=(ConfChangeSingle(op, node),))
