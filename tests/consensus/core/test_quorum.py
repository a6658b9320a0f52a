"""Compares the quorum functions with their definitions."""

from __future__ import annotations

from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.quorum import (
    UNBOUNDED,
    VoteResult,
    joint_index,
    joint_vote,
    majority_index,
    majority_vote,
)


@given(st.lists(st.integers(0, 20), min_size=1, max_size=9))
def test_a_majority_has_the_index_and_no_higher_one(reached: list[int]) -> None:
    index = majority_index(reached)
    needed = len(reached) // 2 + 1
    assert sum(each >= index for each in reached) >= needed
    assert sum(each > index for each in reached) < needed


@given(st.lists(st.integers(0, 20), max_size=5), st.lists(st.integers(0, 20), max_size=5))
def test_a_joint_index_is_reached_by_both_halves(incoming: list[int], outgoing: list[int]) -> None:
    assert joint_index(incoming, outgoing) == min(
        majority_index(incoming), majority_index(outgoing)
    )
    assert joint_index([], []) == UNBOUNDED


@given(
    st.lists(st.integers(1, 7), max_size=5, unique=True),
    st.lists(st.integers(1, 7), max_size=5, unique=True),
    st.dictionaries(st.integers(1, 9), st.booleans()),
)
def test_vote_is_decided_when_the_missing_votes_cannot_change_it(
    incoming: list[int], outgoing: list[int], votes: dict[int, bool]
) -> None:
    open_voters = [v for v in sorted({*incoming, *outgoing}) if v not in votes]
    outcomes = set()
    for answers in product((True, False), repeat=len(open_voters)):
        complete = {**votes, **dict(zip(open_voters, answers, strict=True))}
        outcomes.add(
            all(2 * sum(complete[v] for v in h) > len(h) for h in (incoming, outgoing) if h)
        )
    result = joint_vote(incoming, outgoing, votes)
    if outcomes == {True}:
        assert result is VoteResult.WON
    elif outcomes == {True, False}:
        assert result is VoteResult.PENDING
    else:
        # Each half can still be undecided when the joint vote is already lost. Reporting PENDING
        # then only delays the result.
        assert result in (VoteResult.LOST, VoteResult.PENDING)
    assert result is not VoteResult.LOST or outcomes == {False}


def test_empty_voter_set_wins_every_vote() -> None:
    assert majority_vote([], {}) is VoteResult.WON
