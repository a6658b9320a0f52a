"""Planning the steps from one Raft configuration to another, across leader changes."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.confchange import apply_change, restore
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.core.tracker import Tracker
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.replicated.members import MemberRole
from blixard.reconcile.cluster.members import CAUGHT_UP_ENTRIES, TransferLeadership, Wait, next_step

VOTER, LEARNER, AGENT = MemberRole.VOTER, MemberRole.LEARNER, MemberRole.AGENT
COMMIT = 5000
ACTIVE = MemberProgress(matched=COMMIT, active=True)
INACTIVE = MemberProgress(matched=COMMIT, active=False)


def raft_status(configuration: ConfState, leader: int = 1) -> RaftStatus:
    return RaftStatus(
        node=leader,
        leader=leader,
        term=1,
        commit=COMMIT,
        applied=COMMIT,
        configuration=configuration,
    )


def with_change(configuration: ConfState, change: ConfChange) -> ConfState:
    """Return the configuration after the Raft core has applied the change."""
    tracker = Tracker(1, 1, 1)
    tracker.install(*restore(tracker, configuration, COMMIT))
    return apply_change(tracker, change, COMMIT).conf_state


def run_plan(
    roles: Mapping[int, MemberRole],
    configuration: ConfState,
    progress: Mapping[int, MemberProgress],
    leader: int,
) -> tuple[ConfState, int, object]:
    """Run the plan to its end. Return the configuration, the leader and any remaining wait."""
    for _ in range(50):
        # A learner that is assigned the agent role stops following the log.
        departed = {node for node in configuration.learners if roles.get(node) is AGENT}
        others = {
            node: INACTIVE if node in departed else seen
            for node, seen in progress.items()
            if node != leader
        }
        step = next_step(roles, raft_status(configuration, leader), others)
        if step is None or isinstance(step, Wait):
            return configuration, leader, step
        if isinstance(step, TransferLeadership):
            assert step.to in configuration.voters
            leader = step.to
        else:
            configuration = with_change(configuration, step)
            assert leader in configuration.voters, "a leader removed itself"
    raise AssertionError("the plan does not terminate")


def test_node_joins_as_a_learner_and_is_promoted_after_catching_up() -> None:
    roles = {1: VOTER, 2: VOTER}
    single = ConfState(voters=(1,))
    step = next_step(roles, raft_status(single), {})
    assert isinstance(step, ConfChange)
    joined = with_change(single, step)
    assert joined == ConfState(voters=(1,), learners=(2,))
    lagging = MemberProgress(matched=COMMIT - CAUGHT_UP_ENTRIES - 1, active=True)
    new = MemberProgress(matched=0, active=True)
    for seen in ({}, {2: lagging}, {2: INACTIVE}, {2: new}):
        assert isinstance(next_step(roles, raft_status(joined), seen), Wait)
    short = msgspec.structs.replace(raft_status(joined), commit=5)
    assert isinstance(next_step(roles, short, {2: new}), Wait), "the node may not be running yet"
    step = next_step(roles, raft_status(joined), {2: ACTIVE})
    assert isinstance(step, ConfChange)
    assert with_change(joined, step) == ConfState(voters=(1, 2))


def test_demoted_leader_first_transfers_leadership_to_an_active_voter() -> None:
    both = ConfState(voters=(1, 2))
    roles = {1: LEARNER, 2: VOTER}
    assert next_step(roles, raft_status(both), {2: ACTIVE}) == TransferLeadership(2)
    assert isinstance(next_step(roles, raft_status(both), {2: INACTIVE}), Wait)
    assert run_plan(roles, both, {1: ACTIVE, 2: ACTIVE}, 1) == (ConfState((2,), (1,)), 2, None)


def test_inactive_voter_is_removed_before_a_promotion_and_active_voter_after() -> None:
    three = ConfState(voters=(1, 2, 3), learners=(4,))
    roles = {1: VOTER, 2: VOTER, 4: VOTER}
    for third, voters in ((INACTIVE, (1, 2)), (ACTIVE, (1, 2, 3, 4))):
        step = next_step(roles, raft_status(three), {2: ACTIVE, 3: third, 4: ACTIVE})
        assert isinstance(step, ConfChange)
        assert with_change(three, step).voters == voters


def test_voter_is_not_removed_if_the_rest_would_lack_a_quorum() -> None:
    three = ConfState(voters=(1, 2, 3))
    seen = {1: ACTIVE, 2: ACTIVE, 3: INACTIVE}
    _, _, blocker = run_plan({1: VOTER, 3: VOTER}, three, seen, 1)
    assert blocker == Wait("1 of the 2 remaining voters are unreachable")


def test_new_leader_waits_until_it_has_heard_from_its_peers() -> None:
    three = ConfState(voters=(1, 2, 3))
    seen = {2: INACTIVE, 3: INACTIVE}
    assert isinstance(next_step({1: VOTER, 2: LEARNER, 3: VOTER}, raft_status(three), seen), Wait)


def test_agents_are_not_in_the_configuration_and_leave_it_themselves() -> None:
    three = ConfState(voters=(1, 2, 3))
    roles = {1: VOTER, 2: VOTER, 3: AGENT, 4: AGENT}
    step = next_step(roles, raft_status(three), {2: ACTIVE, 3: ACTIVE})
    assert isinstance(step, ConfChange)
    demoted = with_change(three, step)
    assert demoted == ConfState(voters=(1, 2), learners=(3,))
    assert isinstance(next_step(roles, raft_status(demoted), {2: ACTIVE, 3: ACTIVE}), Wait)
    step = next_step(roles, raft_status(demoted), {2: ACTIVE, 3: INACTIVE})
    assert isinstance(step, ConfChange)
    assert with_change(demoted, step) == ConfState(voters=(1, 2))
    assert run_plan({1: VOTER, 4: VOTER}, ConfState((1,)), {4: ACTIVE}, 1)[0] == ConfState((1, 4))


def test_state_without_members_changes_nothing() -> None:
    assert next_step({}, raft_status(ConfState(voters=(1,))), {}) is None


def test_joint_configuration_is_left_to_the_raft_core() -> None:
    joint = ConfState(voters=(1, 2), voters_outgoing=(1,), auto_leave=True)
    assert isinstance(next_step({1: VOTER}, raft_status(joint), {2: ACTIVE}), Wait)


numbers = st.integers(1, 7)
tables = st.dictionaries(numbers, st.sampled_from(MemberRole)).filter(
    lambda roles: VOTER in roles.values()
)


@given(st.data(), tables, st.sets(numbers, min_size=1), st.sets(numbers))
def test_plan_converges_despite_leader_changes(
    data: st.DataObject, roles: dict[int, MemberRole], voters: set[int], learners: set[int]
) -> None:
    configuration = ConfState(tuple(sorted(voters)), tuple(sorted(learners - voters)))
    seen = dict.fromkeys(range(1, 8), ACTIVE)
    leader = data.draw(st.sampled_from(configuration.voters))
    for _ in range(data.draw(st.integers(0, 10))):
        step = next_step(roles, raft_status(configuration, leader), seen)
        if not isinstance(step, ConfChange):
            break
        configuration = with_change(configuration, step)
    leader = data.draw(st.sampled_from(configuration.voters))
    end, leader, blocker = run_plan(roles, configuration, seen, leader)
    assert blocker is None
    assert set(end.voters) == {node for node, role in roles.items() if role is VOTER}
    assert set(end.learners) == {node for node, role in roles.items() if role is LEARNER}
    assert leader in end.voters


@given(st.data(), tables, st.sets(numbers, min_size=1), st.sets(numbers))
def test_no_step_destroys_an_active_quorum(
    data: st.DataObject, roles: dict[int, MemberRole], voters: set[int], inactive: set[int]
) -> None:
    configuration = ConfState(tuple(sorted(voters)))
    leader = data.draw(st.sampled_from(configuration.voters))
    seen = {node: INACTIVE if node in inactive - {leader} else ACTIVE for node in range(1, 8)}

    def has_quorum(conf: ConfState) -> bool:
        active = [node for node in conf.voters if seen[node].active]
        return len(active) > len(conf.voters) // 2

    while has_quorum(configuration):
        others = {node: progress for node, progress in seen.items() if node != leader}
        step = next_step(roles, raft_status(configuration, leader), others)
        if not isinstance(step, ConfChange):
            return
        configuration = with_change(configuration, step)
        assert has_quorum(configuration)
