"""Computes commit indexes and vote results for simple and joint quorums.

A joint quorum has two halves: the incoming voters (C_new) and the outgoing voters (C_old).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import Enum

# The index that an empty set of voters counts as having reached. The value is the maximum, so that
# an empty half of a joint quorum never holds back the other half.
UNBOUNDED = 2**64 - 1


class VoteResult(Enum):
    """The current result of a vote."""

    PENDING = "pending"
    LOST = "lost"
    WON = "won"


def majority_index(indexes: Sequence[int]) -> int:
    """Return the highest index reached by a majority, given each voter's index (0 if unknown)."""
    if not indexes:
        return UNBOUNDED
    return sorted(indexes)[(len(indexes) - 1) // 2]


def joint_index(incoming: Sequence[int], outgoing: Sequence[int]) -> int:
    """Return the highest index reached by a majority of each half."""
    index = majority_index(incoming)
    return min(index, majority_index(outgoing)) if outgoing else index


def majority_vote(voters: Collection[int], votes: Mapping[int, bool]) -> VoteResult:
    """Return the result of a vote among ``voters``. Voters not in ``votes`` have not responded.

    If ``voters`` is empty, the result is WON. As in `majority_index`, an empty half of a joint
    quorum must not hold back the other half.
    """
    granted = refused = 0
    for voter in voters:
        vote = votes.get(voter)
        if vote is not None:
            granted += vote
            refused += not vote
    needed = len(voters) // 2 + 1
    if granted >= needed or not voters:
        return VoteResult.WON
    # The vote is lost as soon as the outstanding responses can no longer produce a majority.
    return VoteResult.LOST if len(voters) - refused < needed else VoteResult.PENDING


def joint_vote(
    incoming: Collection[int], outgoing: Collection[int], votes: Mapping[int, bool]
) -> VoteResult:
    """Return the result of a vote that needs both halves. Losing either half loses the vote."""
    incoming_result, outgoing_result = (
        majority_vote(incoming, votes),
        majority_vote(outgoing, votes),
    )
    if incoming_result is outgoing_result:
        return incoming_result
    return (
        VoteResult.LOST
        if VoteResult.LOST in (incoming_result, outgoing_result)
        else VoteResult.PENDING
    )
