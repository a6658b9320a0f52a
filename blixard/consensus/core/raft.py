"""Holds the state of one Raft node and implements the transitions between roles.

The message handlers are in the sibling modules `election`, `follower`, `replication`, `proposal`,
`read_index` and `membership`, and `blixard.consensus.core.dispatch` dispatches to them. The
handlers have no side effects other than modifying this state.
"""

from __future__ import annotations

from blixard.consensus.core import confchange
from blixard.consensus.core.config import Config
from blixard.consensus.core.errors import Compacted, Unavailable
from blixard.consensus.core.log import RaftLog
from blixard.consensus.core.messages import (
    NO_NODE,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Message,
    MessageKind,
    ReadState,
    Role,
)
from blixard.consensus.core.reads import ReadQueue
from blixard.consensus.core.storage import LogStorage
from blixard.consensus.core.tracker import Tracker
from blixard.model.errors import BlixardError, Code

_FOLLOWER, _CANDIDATE, _LEADER, _PRE_CANDIDATE = Role


class Raft:
    """The state of one node.

    ``messages`` are outgoing messages. `Ready` decides by message kind whether they may be sent
    before the log is synced to disk. ``responses`` acknowledge entries or grant votes, so they must
    wait until this node's state is durable. ``own_votes`` are the node's votes for itself, which
    also count only once the state is durable. ``open_election`` has the votes of the current term
    if this node timed out as a candidate and is now a pre-candidate.
    """

    __slots__ = (
        "config",
        "election_elapsed",
        "election_timeout",
        "heartbeat_elapsed",
        "id",
        "lead_transferee",
        "leader",
        "log",
        "messages",
        "open_election",
        "own_votes",
        "pending_conf_index",
        "randomized_election_timeout",
        "read_states",
        "reads",
        "responses",
        "role",
        "term",
        "tracker",
        "uncommitted_size",
        "vote",
    )

    def __init__(self, config: Config, storage: LogStorage) -> None:
        config.check()
        hard_state, conf_state = storage.initial_state()
        self.config = config
        self.id = config.id
        self.election_timeout = config.election_tick
        self.tracker = Tracker(config.id, config.max_inflight_messages, config.max_inflight_bytes)
        self.log = RaftLog(storage)
        self.term, self.vote = hard_state.term, hard_state.vote
        self.role, self.leader = _FOLLOWER, NO_NODE
        self.election_elapsed = self.heartbeat_elapsed = 0
        self.randomized_election_timeout = 0
        self.lead_transferee = NO_NODE
        # No configuration change may be proposed until this index has been applied.
        self.pending_conf_index = 0
        self.uncommitted_size = 0
        self.reads = ReadQueue()
        self.read_states: list[ReadState] = []
        self.messages: list[Message] = []
        self.responses: list[Message] = []
        self.own_votes: list[Message] = []
        self.open_election: dict[int, bool] | None = None
        self._recover(hard_state, config.applied)
        self.use_configuration(conf_state)
        self.become_follower(self.term, NO_NODE)

    def _recover(self, hard_state: HardState, applied: int) -> None:
        log = self.log
        # The stored commit index may lag, because it is written without an fsync. An applied entry
        # is always committed, so use the applied index if it is higher.
        committed = max(hard_state.commit, applied)
        if committed > log.last_index():
            raise BlixardError(
                Code.INTERNAL,
                f"the log of node {self.id} ends at {log.last_index()}, but the commit index is "
                f"{hard_state.commit} and the applied index is {applied}: its storage is damaged",
            )
        log.commit_to(committed)
        log.applied_to(applied)
        if not self.config.disable_conf_change_validation:
            # A leader proposes a configuration change only after applying the previous change. So
            # if the log has two changes, the earlier change is committed, even if a torn write lost
            # the commit index that said so. Commit that change now, so that this node cannot
            # campaign in a configuration that is two changes old. The majorities of such a
            # configuration need not overlap with the current majorities.
            log.commit_to(log.second_last_conf_change())

    def use_configuration(self, conf_state: ConfState) -> None:
        """Install a complete configuration from storage or from a snapshot."""
        changed = confchange.restore(self.tracker, conf_state, self.log.last_index())
        self.tracker.install(*changed)

    @property
    def hard_state(self) -> HardState:
        """The current values of the state that must survive a crash."""
        return HardState(self.term, self.vote, self.log.committed)

    @property
    def promotable(self) -> bool:
        """Whether this node may become leader: it is a voter and is not installing a snapshot."""
        own_progress = self.tracker.own
        return (
            own_progress is not None
            and not own_progress.learner
            and self.log.pending_snapshot is None
        )

    # Roles.

    def become_follower(self, term: int, leader: int) -> None:
        """Become a follower of ``leader``, which is 0 if no leader is known."""
        self._reset(term)
        self.role, self.leader = _FOLLOWER, leader

    def become_pre_candidate(self) -> None:
        """Become a pre-candidate, leaving the term and the vote unchanged (thesis, 9.6)."""
        assert self.role is not _LEADER
        if self.role is _CANDIDATE:
            self.open_election = self.tracker.votes
        self.tracker.votes = {}
        self.role, self.leader = _PRE_CANDIDATE, NO_NODE

    def become_candidate(self) -> None:
        """Become a candidate in a new term and vote for this node."""
        assert self.role is not _LEADER
        self._reset(self.term + 1)
        self.vote = self.id
        self.role = _CANDIDATE

    def become_leader(self) -> None:
        """Become the leader and append an empty entry.

        Entries of earlier terms are committed only by committing an entry of the leader's own term
        (paper, 5.4.2 and 8).
        """
        assert self.role is _CANDIDATE or self.open_election is not None
        self._reset(self.term)
        self.role, self.leader = _LEADER, self.id
        own_progress = self.tracker.own
        assert own_progress is not None
        own_progress.become_replicate()
        own_progress.recent_active = True
        # The log may hold an earlier leader's unapplied configuration change, so allow no new
        # change until all existing entries are applied.
        self.pending_conf_index = self.log.last_index()
        self.log.append((Entry(self.term, self.log.last_index() + 1, EntryKind.NORMAL, b""),))

    def _reset(self, term: int) -> None:
        if self.term != term:
            self.term, self.vote = term, NO_NODE
        self.leader = NO_NODE
        self.election_elapsed = self.heartbeat_elapsed = 0
        self.randomize_election_timeout()
        self.lead_transferee = NO_NODE
        self.tracker.votes, self.open_election = {}, None
        last_index = self.log.last_index()
        for node, progress in self.tracker.progress.items():
            progress.reset(last_index if node == self.id else 0, last_index + 1)
        self.pending_conf_index = 0
        self.uncommitted_size = 0
        self.reads = ReadQueue()

    def randomize_election_timeout(self) -> None:
        """Pick a timeout between one and two times the configured value, to avoid split votes."""
        timeout = self.election_timeout
        self.randomized_election_timeout = timeout + self.config.random(timeout)

    # Helpers shared by several roles.

    def respond(
        self, kind: MessageKind, to: int, index: int = 0, *, term: int = -1, reject: bool = False
    ) -> None:
        """Queue a response, which is sent only after this node's current state is durable."""
        term = self.term if term < 0 else term
        self.responses.append(Message(kind, to, self.id, term, 0, index, reject=reject))

    def maybe_commit(self) -> bool:
        """Advance the commit index to a quorum's match index. Return whether it advanced.

        The entry at that index must be from the current term. Entries of earlier terms are
        committed only by a later entry, never by counting replicas (paper, 5.4.2 and figure 8).
        """
        log = self.log
        index = self.tracker.committed()
        if index <= log.committed or not self._is_current_term(index):
            return False
        log.commit_to(index)
        return True

    def has_committed_in_term(self) -> bool:
        """Return whether an entry of the current term is committed.

        Only then is the leader's commit index known to be the cluster's latest (thesis, 6.4).
        """
        return self._is_current_term(self.log.committed)

    def _is_current_term(self, index: int) -> bool:
        try:
            return self.log.term(index) == self.term
        except (Compacted, Unavailable):
            return False
