"""Provides `RawNode`, the interface through which a driver uses the Raft core."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from blixard.consensus.core import dispatch, election, membership, proposal, replication
from blixard.consensus.core.config import Config
from blixard.consensus.core.errors import InvalidMessage, UnknownPeer
from blixard.consensus.core.messages import (
    ConfChange,
    ConfState,
    Entry,
    EntryKind,
    Message,
    MessageKind,
    ReadState,
    Role,
    SoftState,
    encode_conf_change,
)
from blixard.consensus.core.raft import Raft
from blixard.consensus.core.ready import CAN_SEND_BEFORE_SYNC, Ready
from blixard.consensus.core.status import BasicStatus, Status, basic_status_of, status_of
from blixard.consensus.core.storage import LogStorage

_Kind = MessageKind
_NORMAL = EntryKind.NORMAL
_LEADER = Role.LEADER
_IS_RESPONSE = tuple(
    kind
    in (
        _Kind.APP_RESP,
        _Kind.VOTE_RESP,
        _Kind.PRE_VOTE_RESP,
        _Kind.HEARTBEAT_RESP,
        _Kind.READ_INDEX_RESP,
    )
    for kind in _Kind
)


class RawNode:
    """One Raft member. Not thread-safe. Calls block only if the `LogStorage` blocks."""

    __slots__ = (
        "_current_ready",
        "_hard_state",
        "_leader",
        "_max_applied_size",
        "_own_append",
        "_own_votes",
        "_raft",
        "_role",
    )

    def __init__(self, config: Config, storage: LogStorage) -> None:
        """Restore the node from ``storage``. The node starts as a follower.

        Raises INVALID_ARGUMENT if the config is inconsistent, and INTERNAL if the storage is
        inconsistent.
        """
        self._raft = Raft(config, storage)
        # The values in the last Ready, kept to detect changes.
        self._leader, self._role = self._raft.leader, self._raft.role
        self._hard_state = self._raft.hard_state
        self._current_ready: Ready | None = None
        self._own_votes: list[Message] = []
        self._max_applied_size = config.max_committed_size_per_ready
        # The leader's last entry as (term, index). Once the current Ready is stored, the leader
        # counts itself as having the log up to that entry.
        self._own_append = (0, 0)

    def tick(self) -> None:
        """Advance the logical clock by one tick."""
        dispatch.tick(self._raft)

    def campaign(self) -> None:
        """Start an election now. Does nothing if the node is the leader or is not eligible."""
        election.campaign(self._raft)

    def propose(self, data: bytes) -> int:
        """Propose one command; see `propose_many`."""
        return self.propose_many((data,))

    def propose_many(self, data: Sequence[bytes]) -> int:
        """Propose commands as consecutive entries. Either all are appended or none.

        On the leader, returns the index of the first entry. Elsewhere, forwards the commands to the
        leader and returns 0; forwarded commands can be lost. The entry that is later committed at
        the returned index holds this proposal only if the entry's term is the term at the time of
        this call. If a leader change puts another entry there, the proposal is lost permanently.

        The core does not limit the size of a command. The caller must ensure that every command,
        including those forwarded by other nodes, fits in the log storage and the transport.

        Raises `ProposalDropped` if there is no leader, leadership is being transferred, or this
        leader is not in the configuration. Raises `ProposalDropped` with the code
        RESOURCE_EXHAUSTED if ``max_uncommitted_size`` would be exceeded.
        """
        if not data:
            raise InvalidMessage("data", "a proposal must not be empty")
        if self._raft.role is _LEADER:
            return proposal.propose(self._raft, data)
        entries = tuple([Entry(0, 0, _NORMAL, command) for command in data])
        dispatch.step(self._raft, Message(_Kind.PROP, entries=entries))
        return 0

    def propose_conf_change(
        self, change: ConfChange, kind: EntryKind = EntryKind.CONF_CHANGE_V2
    ) -> int:
        """Propose a configuration change. Returns the same value as `propose_many`.

        An inadmissible change is replaced by an empty NORMAL entry at the returned index. No change
        is admissible until all earlier changes and all entries of earlier terms are applied. In a
        joint configuration, the only admissible change is to leave that configuration. Outside a
        joint configuration, a request to leave one is inadmissible. A change of the ``kind``
        CONF_CHANGE must affect exactly one node.
        """
        data = encode_conf_change(change)
        if self._raft.role is _LEADER:
            return proposal.propose_entries(self._raft, [(kind, data)])
        dispatch.step(self._raft, Message(_Kind.PROP, entries=(Entry(0, 0, kind, data),)))
        return 0

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed configuration change and return the new configuration.

        Must be called for each change in `Ready.committed_entries`, before `advance`. If the change
        is invalid, raises `ConfChangeRejected` and leaves the configuration unchanged.
        """
        return membership.apply_change(self._raft, change)

    def step(self, message: Message) -> None:
        """Handle a message from another node.

        Raises `UnknownPeer`, `InvalidMessage` or `LogLost`. Raises `ProposalDropped` if the message
        is a forwarded proposal that is dropped. The node that forwarded the proposal is not
        notified.
        """
        if not _IS_RESPONSE[message.kind] or not message.term:
            dispatch.validate_message(message)
        elif message.sender not in self._raft.tracker.progress:
            raise UnknownPeer(message.sender)
        raft = self._raft
        if message.term == raft.term:
            dispatch.HANDLERS[raft.role][message.kind](raft, message)
        else:
            dispatch.step(raft, message)

    def read_index(self, context: bytes) -> None:
        """Request a read index, which arrives as a `ReadState` with the same context.

        The response is lost if the leader changes or a message is dropped, so retry after a while.
        The context must be unique among this node's pending requests. Raises `ProposalDropped` if
        there is no leader.
        """
        dispatch.step(self._raft, Message(_Kind.READ_INDEX, context=context))

    def transfer_leader(self, to: int) -> None:
        """Transfer leadership to a voter. The attempt is aborted after an election timeout."""
        dispatch.step(self._raft, Message(_Kind.TRANSFER_LEADER, sender=to))

    def report_unreachable(self, node: int) -> None:
        """Report that messages for ``node`` were lost, so the leader stops pipelining to it."""
        dispatch.step(self._raft, Message(_Kind.UNREACHABLE, sender=node))

    def report_snapshot(self, node: int, ok: bool) -> None:
        """Report the outcome of the last SNAP sent to ``node``. Must be called for every SNAP."""
        dispatch.step(self._raft, Message(_Kind.SNAP_STATUS, sender=node, reject=not ok))

    def has_ready(self) -> bool:
        """Return whether `ready` would return any work."""
        raft, reported = self._raft, self._hard_state
        log = raft.log
        if self._current_ready is not None:
            return False
        # This method runs after every message and tick. For speed, the check is one expression
        # without function calls.
        return bool(
            raft.messages
            or raft.responses
            or log.unstable
            or log.committed > log.applied
            or log.committed != reported.commit
            or raft.term != reported.term
            or raft.read_states
            or raft.own_votes
            or raft.vote != reported.vote
            or raft.role is not self._role
            or raft.leader != self._leader
            or log.pending_snapshot is not None
        )

    def ready(self) -> Ready:
        """Return the accumulated work. `advance` must be called before the next `ready`."""
        assert self._current_ready is None, "advance() must be called before the next ready()"
        raft = self._raft
        log = raft.log
        soft_state = hard_state = None
        must_sync = bool(log.unstable)
        if raft.leader != self._leader or raft.role is not self._role:
            self._leader, self._role = raft.leader, raft.role
            soft_state = SoftState(raft.leader, raft.role)
        reported = self._hard_state
        term_or_vote_changed = raft.term != reported.term or raft.vote != reported.vote
        if term_or_vote_changed or log.committed != reported.commit:
            self._hard_state = hard_state = raft.hard_state
            must_sync |= term_or_vote_changed
        read_states: tuple[ReadState, ...] = ()
        if raft.read_states:
            read_states = tuple(raft.read_states)
            raft.read_states = []
        if raft.role is _LEADER:
            self._own_append = (raft.term, log.last_index())
        ready = Ready(
            soft_state,
            hard_state,
            read_states,
            tuple(log.unstable),
            log.pending_snapshot,
            log.entries_to_apply(self._max_applied_size) if log.committed > log.applied else (),
            tuple(raft.messages + raft.responses),
            must_sync,
        )
        raft.messages, raft.responses = [], []
        self._own_votes, raft.own_votes = raft.own_votes, []
        self._current_ready = ready
        return ready

    def early_messages(self) -> list[Message]:
        """Return the messages queued since `ready` that do not depend on this node's disk.

        Sending these messages before `advance` keeps heartbeats flowing while the disk or the state
        machine is slow. Without heartbeats, the followers would start an election.
        """
        raft = self._raft
        early = [message for message in raft.messages if CAN_SEND_BEFORE_SYNC[message.kind]]
        if early:
            raft.messages = [
                message for message in raft.messages if not CAN_SEND_BEFORE_SYNC[message.kind]
            ]
        return early

    def early_reads(self) -> list[ReadState]:
        """Return the reads confirmed since `ready`, which need not wait for `advance`."""
        reads, self._raft.read_states = self._raft.read_states, []
        return reads

    def early_entries(self) -> tuple[Entry, ...]:
        """Return the commands committed since `ready` that are already durable on this node.

        These commands need not wait for `advance`. Apply them after the current Ready's committed
        entries, and then call `applied_early`. The result stops before the first configuration
        change, which must be delivered in a Ready.
        """
        ready, log = self._current_ready, self._raft.log
        assert ready is not None, "early entries are available only while a Ready is in progress"
        if log.committed == log.applied:
            return ()
        first = log.applied + 1
        if ready.committed_entries:
            first = max(first, ready.committed_entries[-1].index + 1)
        entries = log.durable_entries(first, self._max_applied_size)
        for count, entry in enumerate(entries):
            if entry.kind is not _NORMAL:
                return entries[:count]
        return entries

    def applied_early(self, entries: Sequence[Entry]) -> None:
        """Record that the state machine has applied the result of `early_entries`."""
        self._raft.log.applied_to(entries[-1].index)
        proposal.release_uncommitted(self._raft, entries)

    def withdraw(self, ready: Ready) -> Ready | None:
        """Withdraw a Ready's entries because storing them failed. Return the remaining work.

        Returns None if the entries cannot be withdrawn, because other nodes may have them or
        because they include a new leader's first entry. The caller must then store the entries as
        soon as possible.
        """
        assert self._current_ready is ready, "not the Ready that is in progress"
        if not proposal.withdraw(self._raft):
            return None
        self._current_ready = msgspec.structs.replace(ready, entries=(), must_sync=False)
        return self._current_ready

    def advance(self, ready: Ready) -> None:
        """Record that ``ready`` has been stored, synced if required, sent and applied."""
        assert self._current_ready is ready, "not the Ready that is in progress"
        self._current_ready = None
        raft = self._raft
        log = raft.log
        if ready.entries or self._own_votes:
            self._step_own_responses(ready)
        if ready.entries:
            log.stable_to(ready.entries[-1].index, ready.entries[-1].term)
        if ready.snapshot is not None:
            index = ready.snapshot.meta.index
            log.stable_snapshot_to(index)
            log.applied_to(index)
        if ready.committed_entries:
            log.applied_to(ready.committed_entries[-1].index)
            proposal.release_uncommitted(raft, ready.committed_entries)
        if ready.snapshot is not None or ready.committed_entries:
            membership.leave_joint_when_due(raft)

    def _step_own_responses(self, ready: Ready) -> None:
        raft = self._raft
        for vote in self._own_votes:
            dispatch.step(raft, vote)
        term, index = self._own_append
        own_progress = raft.tracker.own
        if (
            ready.entries
            and term == raft.term
            and raft.role is _LEADER
            and own_progress is not None
        ):
            replication.record_ack(raft, raft.id, own_progress, index)

    @property
    def term(self) -> int:
        """The current term."""
        return self._raft.term

    @property
    def role(self) -> Role:
        """The role of this node in the current term."""
        return self._raft.role

    @property
    def leader(self) -> int:
        """The ID of the leader known to this node, or 0 if there is none."""
        return self._raft.leader

    @property
    def ticks_since_leader_contact(self) -> int:
        """Ticks since the last message from the leader. Meaningful only on a non-leader.

        A node that cannot campaign, such as a learner, keeps its last known `leader` no matter how
        long that leader is silent. On such a node, only this counter shows that the leader is lost.
        """
        return self._raft.election_elapsed

    @property
    def is_overtaken(self) -> bool:
        """Whether this node is the leader, and has committed an entry without its own copy."""
        raft = self._raft
        own_progress = raft.tracker.own
        return (
            raft.role is _LEADER
            and own_progress is not None
            and raft.log.committed > own_progress.match
        )

    def status(self) -> Status:
        """Return the full status, including each node's progress if this node is the leader."""
        return status_of(self._raft)

    def conf_state(self) -> ConfState:
        """Return the current configuration."""
        return self._raft.tracker.conf_state

    def basic_status(self) -> BasicStatus:
        """Return the frequently changing part of the status."""
        return basic_status_of(self._raft)
