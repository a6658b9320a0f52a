"""Chooses a voter that is a better leader than the current leader. Pure.

A leader with a slow disk is not replaced here. The Raft driver does that, because only the driver
can see that the other voters really commit faster.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.state.cluster import ClusterState


class Handicaps(NamedTuple):
    """What makes a voter a poor leader, most serious first. A smaller tuple is better."""

    clock_skew: bool = False
    slow_log_disk: bool = False
    cut_voters: int = 0
    cut_members: int = 0


def better_leader(
    state: ClusterState,
    status: RaftStatus,
    followers: Mapping[int, MemberProgress],
    handicaps: Mapping[int, Handicaps],
) -> int:
    """Return the ID of the best voter whose handicaps are smaller than the leader's, or 0.

    :param handicaps: by member ID, including the leader. A voter without an entry is not chosen.
    """
    own = handicaps[status.node]._replace(slow_log_disk=False)
    candidates = [
        (handicaps[voter.id], -followers[voter.id].matched, -voter.id)
        for voter in state.voters()
        # A witness would give up leadership again at once.
        if voter.is_full_voter
        and voter.id in status.configuration.voters
        and voter.id in handicaps
        and voter.id in followers
        and followers[voter.id].active
        and handicaps[voter.id] < own
    ]
    return -min(candidates)[-1] if candidates else 0
