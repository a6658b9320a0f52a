"""The way from one configuration of the log to another, whoever leads meanwhile."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.confchange import apply_change, restore
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.core.tracker import Tracker
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.member import MemberRole
from blixard.reconcile.cluster.members import CAUGHT_UP_ENTRIES, TransferLeadership, Wait, next_step

VOTER, LEARNER, AGENT = MemberRole.VOTER, MemberRole.LEARNER, MemberRole.AGENT
COMMIT = 5000
HERE = MemberProgress(matched=COMMIT, active=True)
SILENT = MemberProgress(matched=COMMIT, active=False)


def standing(configuration: ConfState, leader: int = 1) -> RaftStatus:
    return RaftStatus(
        node=leader,
        leader=leader,
        term=1,
        commit=COMMIT,
        applied=COMMIT,
        configuration=configuration,
    )


def after(configuration: ConfState, change: ConfChange) -> ConfState:
    """What the core makes of a change."""
    tracker = Tracker(1, 1, 1)
    tracker.install(*restore(tracker, configuration, COMMIT))
    return apply_change(tracker, change, COMMIT).conf_state


def walk(
    roles: Mapping[int, MemberRole],
    configuration: ConfState,
    following: Mapping[int, MemberProgress],
    leader: int,
) -> tuple[ConfState, int, object]:
    """Follow the plan to its end: the configuration, who leads, and what is left to wait for."""
    for _ in range(50):
        # Who hears that it is to be an agent, and has no vote, lets the log go.
        gone = {node for node in configuration.learners if roles.get(node) is AGENT}
        others = {
            node: SILENT if node in gone else seen
            for node, seen in following.items()
            if node != leader
        }
        step = next_step(roles, standing(configuration, leader), others)
        if step is None or isinstance(step, Wait):
            return configuration, leader, step
        if isinstance(step, TransferLeadership):
            assert step.to in configuration.voters
            leader = step.to
        else:
            configuration = after(configuration, step)
            assert leader in configuration.voters, "a leader removed itself"
    raise AssertionError("it never ends")


def test_a_host_joins_without_a_vote_and_gets_it_when_it_has_caught_up() -> None:
    roles = {1: VOTER, 2: VOTER}
    alone = ConfState(voters=(1,))
    step = next_step(roles, standing(alone), {})
    assert isinstance(step, ConfChange)
    joined = after(alone, step)
    assert joined == ConfState(voters=(1,), learners=(2,))
    far = MemberProgress(matched=COMMIT - CAUGHT_UP_ENTRIES - 1, active=True)
    new = MemberProgress(matched=0, active=True)
    for seen in ({}, {2: far}, {2: SILENT}, {2: new}):
        assert isinstance(next_step(roles, standing(joined), seen), Wait)
    short = msgspec.structs.replace(standing(joined), commit=5)
    assert isinstance(next_step(roles, short, {2: new}), Wait), "it may not even run"
    step = next_step(roles, standing(joined), {2: HERE})
    assert isinstance(step, ConfChange)
    assert after(joined, step) == ConfState(voters=(1, 2))


def test_a_leader_that_goes_hands_over_first_and_waits_for_somebody_to_take_over() -> None:
    both = ConfState(voters=(1, 2))
    roles = {1: LEARNER, 2: VOTER}
    assert next_step(roles, standing(both), {2: HERE}) == TransferLeadership(2)
    assert isinstance(next_step(roles, standing(both), {2: SILENT}), Wait)
    assert walk(roles, both, {1: HERE, 2: HERE}, 1) == (ConfState((2,), (1,)), 2, None)


def test_a_silent_voter_leaves_before_a_new_one_comes_and_one_that_answers_after() -> None:
    three = ConfState(voters=(1, 2, 3), learners=(4,))
    roles = {1: VOTER, 2: VOTER, 4: VOTER}
    for third, voters in ((SILENT, (1, 2)), (HERE, (1, 2, 3, 4))):
        step = next_step(roles, standing(three), {2: HERE, 3: third, 4: HERE})
        assert isinstance(step, ConfChange)
        assert after(three, step).voters == voters


def test_nobody_goes_while_the_rest_could_not_decide() -> None:
    three = ConfState(voters=(1, 2, 3))
    seen = {1: HERE, 2: HERE, 3: SILENT}
    _, _, left = walk({1: VOTER, 3: VOTER}, three, seen, 1)
    assert left == Wait("1 of the 2 voters that are left do not answer")


def test_a_new_leader_that_has_heard_nobody_takes_nobody_for_dead() -> None:
    three = ConfState(voters=(1, 2, 3))
    seen = {2: SILENT, 3: SILENT}
    assert isinstance(next_step({1: VOTER, 2: LEARNER, 3: VOTER}, standing(three), seen), Wait)


def test_agents_have_no_place_in_the_log_and_leave_it_by_themselves() -> None:
    three = ConfState(voters=(1, 2, 3))
    roles = {1: VOTER, 2: VOTER, 3: AGENT, 4: AGENT}
    step = next_step(roles, standing(three), {2: HERE, 3: HERE})
    assert isinstance(step, ConfChange)
    demoted = after(three, step)
    assert demoted == ConfState(voters=(1, 2), learners=(3,))
    assert isinstance(next_step(roles, standing(demoted), {2: HERE, 3: HERE}), Wait)
    step = next_step(roles, standing(demoted), {2: HERE, 3: SILENT})
    assert isinstance(step, ConfChange)
    assert after(demoted, step) == ConfState(voters=(1, 2))
    assert walk({1: VOTER, 4: VOTER}, ConfState((1,)), {4: HERE}, 1)[0] == ConfState((1, 4))


def test_a_state_without_members_changes_nothing() -> None:
    assert next_step({}, standing(ConfState(voters=(1,))), {}) is None


def test_a_joint_configuration_is_left_to_the_core() -> None:
    joint = ConfState(voters=(1, 2), voters_outgoing=(1,), auto_leave=True)
    assert isinstance(next_step({1: VOTER}, standing(joint), {2: HERE}), Wait)


numbers = st.integers(1, 7)
tables = st.dictionaries(numbers, st.sampled_from(MemberRole)).filter(
    lambda roles: VOTER in roles.values()
)


@given(st.data(), tables, st.sets(numbers, min_size=1), st.sets(numbers))
def test_stopped_anywhere_and_gone_on_with_elsewhere_it_ends_the_same(
    data: st.DataObject, roles: dict[int, MemberRole], voters: set[int], learners: set[int]
) -> None:
    configuration = ConfState(tuple(sorted(voters)), tuple(sorted(learners - voters)))
    seen = dict.fromkeys(range(1, 8), HERE)
    leader = data.draw(st.sampled_from(configuration.voters))
    for _ in range(data.draw(st.integers(0, 10))):
        step = next_step(roles, standing(configuration, leader), seen)
        if not isinstance(step, ConfChange):
            break
        configuration = after(configuration, step)
    leader = data.draw(st.sampled_from(configuration.voters))
    end, leader, left = walk(roles, configuration, seen, leader)
    assert left is None
    assert set(end.voters) == {node for node, role in roles.items() if role is VOTER}
    assert set(end.learners) == {node for node, role in roles.items() if role is LEARNER}
    assert leader in end.voters


@given(st.data(), tables, st.sets(numbers, min_size=1), st.sets(numbers))
def test_no_step_takes_away_a_majority_that_answers(
    data: st.DataObject, roles: dict[int, MemberRole], voters: set[int], silent: set[int]
) -> None:
    configuration = ConfState(tuple(sorted(voters)))
    leader = data.draw(st.sampled_from(configuration.voters))
    seen = {node: SILENT if node in silent - {leader} else HERE for node in range(1, 8)}

    def decides(of: ConfState) -> bool:
        answering = [node for node in of.voters if seen[node].active]
        return len(answering) > len(of.voters) // 2

    while decides(configuration):
        others = {node: one for node, one in seen.items() if node != leader}
        step = next_step(roles, standing(configuration, leader), others)
        if not isinstance(step, ConfChange):
            return
        configuration = after(configuration, step)
        assert decides(configuration)
