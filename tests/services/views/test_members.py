"""The state that a leader shows for a member, derived from its Raft progress."""

from __future__ import annotations

import pytest
from rpds import HashTrieMap

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.cluster import MemberState
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.services.views.members import member_views
from blixard.state.cluster import ClusterState

COMMIT = 1_000_000
CONFIGURATION = ConfState(voters=(1, 2), learners=(3,))


@pytest.mark.parametrize(
    ("number", "progress", "expected"),
    [
        pytest.param(2, MemberProgress(matched=COMMIT, active=True), MemberState.READY, id="voter"),
        pytest.param(
            2,
            MemberProgress(matched=0, active=False),
            MemberState.UNREACHABLE,
            id="voter that has not replied to a new leader",
        ),
        pytest.param(
            2,
            MemberProgress(matched=0, active=True),
            MemberState.CATCHING_UP,
            id="voter that begins to answer a new leader",
        ),
        pytest.param(
            3, MemberProgress(matched=0, active=True), MemberState.JOINING, id="new learner"
        ),
        pytest.param(
            3, MemberProgress(matched=5, active=False), MemberState.UNREACHABLE, id="learner"
        ),
        pytest.param(3, None, MemberState.UNKNOWN, id="seen from elsewhere"),
        pytest.param(4, None, MemberState.JOINING, id="admitted"),
    ],
)
def test_member_state_follows_its_raft_progress(
    number: int, progress: MemberProgress | None, expected: MemberState
) -> None:
    record = MemberRecord(name="n", id=number, role=MemberRole.VOTER)
    state = ClusterState(members=HashTrieMap({"n": record}))
    raft_status = RaftStatus(
        node=1, leader=1, term=2, commit=COMMIT, applied=COMMIT, configuration=CONFIGURATION
    )
    progress_by_id = {} if progress is None else {number: progress}
    clocks = Clocks("n1", lambda: 0, monotonic=lambda: 0.0)
    assert member_views(state, raft_status, progress_by_id, clocks)[0].state is expected
