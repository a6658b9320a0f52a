"""Tracks the current configuration and the leader's view of each node in it."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.consensus.core.messages import ConfState
from blixard.consensus.core.progress import Inflights, Progress
from blixard.consensus.core.quorum import VoteResult, joint_index, joint_vote


class Tracker:
    """A configuration, the progress of its nodes and the votes of the current election.

    `install` replaces the configuration and precomputes the values that the message handlers use.
    ``progress`` is ordered by node ID, so iteration over it is deterministic.
    """

    __slots__ = (
        "_incoming_progress",
        "_max_inflight_bytes",
        "_max_inflight_messages",
        "_outgoing_progress",
        "conf_state",
        "learners",
        "others",
        "own",
        "own_id",
        "progress",
        "voter_ids",
        "votes",
    )

    def __init__(self, own_id: int, max_inflight_messages: int, max_inflight_bytes: int) -> None:
        self.own_id = own_id
        self._max_inflight_messages = max_inflight_messages
        self._max_inflight_bytes = max_inflight_bytes
        self.votes: dict[int, bool] = {}
        self.install(ConfState(), {})

    def new_progress(self, next_index: int, *, learner: bool) -> Progress:
        """Return the initial progress for a newly added node."""
        inflights = Inflights(self._max_inflight_messages, self._max_inflight_bytes)
        return Progress(next_index, inflights, learner=learner)

    def install(self, conf_state: ConfState, progress: dict[int, Progress]) -> None:
        """Make a configuration current. ``progress`` must contain each of its nodes."""
        self.conf_state = conf_state
        self.progress = dict(sorted(progress.items()))
        self.own = self.progress.get(self.own_id)
        self.others = [item for item in self.progress.items() if item[0] != self.own_id]
        self.voter_ids = sorted({*conf_state.voters, *conf_state.voters_outgoing})
        self._incoming_progress = [progress[voter] for voter in conf_state.voters]
        self._outgoing_progress = [progress[voter] for voter in conf_state.voters_outgoing]

    @property
    def joint(self) -> bool:
        """Whether the configuration is joint, so that a quorum needs two majorities."""
        return bool(self.conf_state.voters_outgoing)

    @property
    def is_sole_voter(self) -> bool:
        """Whether this node is the only voter and therefore forms a quorum."""
        return self.conf_state.voters == (self.own_id,) and not self.joint

    def committed(self) -> int:
        """Return the highest index that a quorum has stored."""
        return joint_index(
            [progress.match for progress in self._incoming_progress],
            [progress.match for progress in self._outgoing_progress],
        )

    def quorum_value(self, values: dict[int, int]) -> int:
        """Return the highest value that a quorum has reached, given each node's current value."""
        return joint_index(
            [values.get(voter, 0) for voter in self.conf_state.voters],
            [values.get(voter, 0) for voter in self.conf_state.voters_outgoing],
        )

    def vote_result(self) -> VoteResult:
        """Return the current result of the election."""
        return self.tally(self.votes)

    def is_quorum_active(self) -> bool:
        """Return whether a quorum has responded since the last quorum check."""
        return self.tally(self._activity(self.voter_ids)) is VoteResult.WON

    def _activity(self, nodes: Iterable[int]) -> dict[int, bool]:
        return {node: self.progress[node].recent_active for node in nodes}

    def tally(self, votes: dict[int, bool]) -> VoteResult:
        """Return the result of the given votes in the current configuration."""
        return joint_vote(self.conf_state.voters, self.conf_state.voters_outgoing, votes)
