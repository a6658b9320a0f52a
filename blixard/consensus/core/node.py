"""The core's face: everything that a driver calls."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from blixard.consensus.core import (
    election,
    membership,
    proposing,
    replication,
    stepping,
)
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
from blixard.consensus.core.ready import LEAVES_BEFORE_SYNC, Ready
from blixard.consensus.core.status import BasicStatus, Status, basic_status_of, status_of
from blixard.consensus.core.storage import LogStorage

_Kind = MessageKind
_NORMAL = EntryKind.NORMAL
_LEADER = Role.LEADER
_IS_ANSWER = tuple(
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
    """One member of a cluster. Not safe for threads; no call blocks but where `LogStorage` does."""

    __slots__ = (
        "_handed_out",
        "_hard_state",
        "_leader",
        "_max_applied_size",
        "_own_append",
        "_own_votes",
        "_raft",
        "_role",
    )

    def __init__(self, config: Config, storage: LogStorage) -> None:
        """Continue from ``storage``; a follower at first.

        Raises INVALID_ARGUMENT for a config that contradicts itself, INTERNAL for storage that
        does.
        """
        self._raft = Raft(config, storage)
        # What the last Ready told, to tell changes by.
        self._leader, self._role = self._raft.leader, self._raft.role
        self._hard_state = self._raft.hard_state
        self._handed_out: Ready | None = None
        self._own_votes: list[Message] = []
        self._max_applied_size = config.max_committed_size_per_ready
        # (term, index): what this node has as the leader once the Ready handed out is stored.
        self._own_append = (0, 0)

    def tick(self) -> None:
        """One tick of the logical clock has passed."""
        stepping.tick(self._raft)

    def campaign(self) -> None:
        """Try to become leader now. Nothing happens in a node that leads or may not."""
        election.stand(self._raft)

    def propose(self, data: bytes) -> int:
        """Propose one command; see `propose_many`."""
        return self.propose_many((data,))

    def propose_many(self, data: Sequence[bytes]) -> int:
        """Propose commands, which the log holds side by side: all of them or none.

        Returns the index of the first one at a leader, 0 where they are forwarded to the leader.
        At that index the entry is this proposal only if its term is today's: after a change of
        leader another may be there, and this one never will be. Forwarded ones can get lost.
        The caller sees to it that no command is larger than its log and its transport can take,
        also of those that other nodes forward.
        Raises `ProposalDropped` (no leader, leadership being transferred, this leader not in the
        configuration; RESOURCE_EXHAUSTED over ``max_uncommitted_size``).
        """
        if not data:
            raise InvalidMessage("data", "a proposal proposes something")
        if self._raft.role is _LEADER:
            return proposing.propose(self._raft, data)
        entries = tuple([Entry(0, 0, _NORMAL, command) for command in data])
        stepping.step(self._raft, Message(_Kind.PROP, entries=entries))
        return 0

    def propose_conf_change(
        self, change: ConfChange, kind: EntryKind = EntryKind.CONF_CHANGE_V2
    ) -> int:
        """Propose a change of the configuration; returns as `propose_many` does.

        One that does not fit (an earlier change is not applied here yet, or entries of earlier
        terms are not; not leaving a joint configuration, or leaving none) is replaced by an empty
        NORMAL entry at the index returned. ``kind`` CONF_CHANGE is for one node at a time.
        """
        data = encode_conf_change(change)
        if self._raft.role is _LEADER:
            return proposing.propose_kinds(self._raft, [(kind, data)])
        stepping.step(self._raft, Message(_Kind.PROP, entries=(Entry(0, 0, kind, data),)))
        return 0

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Carry out a change whose entry is committed, and return the new configuration.

        To be called for each one in `Ready.committed_entries`, before `advance`. Raises
        `ConfChangeRefused`, and leaves the configuration, where the change does not fit.
        """
        return membership.apply_change(self._raft, change)

    def step(self, message: Message) -> None:
        """Take a message from another node.

        Raises `UnknownPeer`, `InvalidMessage`, `ProposalDropped` (a forwarded proposal: the
        sender's driver hears nothing) or `LogLost`.
        """
        if not _IS_ANSWER[message.kind] or not message.term:
            stepping.check(message)
        elif message.sender not in self._raft.tracker.progress:
            raise UnknownPeer(message.sender)
        raft = self._raft
        if message.term == raft.term:
            stepping.HANDLERS[raft.role][message.kind](raft, message)
        else:
            stepping.step(raft, message)

    def read_index(self, context: bytes) -> None:
        """Ask for an index to read at; it comes as a `ReadState` with this context.

        It may never come (the leader changed, a message got lost): repeat after a while. The
        context must be unique to this node for as long as it waits. Raises `ProposalDropped`
        without a leader.
        """
        stepping.step(self._raft, Message(_Kind.READ_INDEX, context=context))

    def transfer_leader(self, to: int) -> None:
        """Hand leadership over to a voter; given up after an election timeout."""
        stepping.step(self._raft, Message(_Kind.TRANSFER_LEADER, sender=to))

    def report_unreachable(self, node: int) -> None:
        """Messages to ``node`` get lost: send carefully until it answers."""
        stepping.step(self._raft, Message(_Kind.UNREACHABLE, sender=node))

    def report_snapshot(self, node: int, ok: bool) -> None:
        """How sending the last SNAP to ``node`` ended. Must be called for every SNAP."""
        stepping.step(self._raft, Message(_Kind.SNAP_STATUS, sender=node, reject=not ok))

    def has_ready(self) -> bool:
        """Whether `ready` would give anything."""
        raft, told = self._raft, self._hard_state
        log = raft.log
        if self._handed_out is not None:
            return False
        # Asked after every message and every tick: hence in one expression, without calls.
        return bool(
            raft.messages
            or raft.answers
            or log.unstable
            or log.committed > log.applied
            or log.committed != told.commit
            or raft.term != told.term
            or raft.read_states
            or raft.own_votes
            or raft.vote != told.vote
            or raft.role is not self._role
            or raft.leader != self._leader
            or log.pending_snapshot is not None
        )

    def ready(self) -> Ready:
        """The work that has come up; `advance` has to follow before the next."""
        assert self._handed_out is None, "advance has to follow ready"
        raft = self._raft
        log = raft.log
        soft_state = hard_state = None
        must_sync = bool(log.unstable)
        if raft.leader != self._leader or raft.role is not self._role:
            self._leader, self._role = raft.leader, raft.role
            soft_state = SoftState(raft.leader, raft.role)
        told = self._hard_state
        elected = raft.term != told.term or raft.vote != told.vote
        if elected or log.committed != told.commit:
            self._hard_state = hard_state = raft.hard_state
            must_sync |= elected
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
            log.applicable(self._max_applied_size) if log.committed > log.applied else (),
            tuple(raft.messages + raft.answers),
            must_sync,
        )
        raft.messages, raft.answers = [], []
        self._own_votes, raft.own_votes = raft.own_votes, []
        self._handed_out = ready
        return ready

    def early_messages(self) -> list[Message]:
        """Messages that have come up since `ready` and say nothing about this node's disk.

        They need not wait for `advance`, so that a slow disk, or much to apply, costs no leader.
        """
        raft = self._raft
        early = [one for one in raft.messages if LEAVES_BEFORE_SYNC[one.kind]]
        if early:
            raft.messages = [one for one in raft.messages if not LEAVES_BEFORE_SYNC[one.kind]]
        return early

    def early_reads(self) -> list[ReadState]:
        """Reads that may pass and need not wait for `advance` either."""
        reads, self._raft.read_states = self._raft.read_states, []
        return reads

    def early_entries(self) -> tuple[Entry, ...]:
        """Commands committed since `ready` that are durable here: they may be applied before
        `advance`, once those of the Ready are. `applied_early` has to follow.

        None after a change of the configuration, which a Ready has to bring.
        """
        handed_out, log = self._handed_out, self._raft.log
        assert handed_out is not None, "what is not early is in the next Ready"
        if log.committed == log.applied:
            return ()
        first = log.applied + 1
        if handed_out.committed_entries:
            first = max(first, handed_out.committed_entries[-1].index + 1)
        entries = log.durable(first, self._max_applied_size)
        for count, entry in enumerate(entries):
            if entry.kind is not _NORMAL:
                return entries[:count]
        return entries

    def applied_early(self, entries: Sequence[Entry]) -> None:
        """The state machine has applied what `early_entries` gave."""
        self._raft.log.applied_to(entries[-1].index)
        proposing.release(self._raft, entries)

    def withdraw(self, ready: Ready) -> Ready | None:
        """Take back the entries of ``ready``, which cannot be stored; what is left of it to do.

        None where others may have them, or where a new leader's first entry is among them: then
        they have to be stored, whenever that is possible.
        """
        assert self._handed_out is ready, "not the Ready that was handed out"
        if not proposing.withdraw(self._raft):
            return None
        self._handed_out = msgspec.structs.replace(ready, entries=(), must_sync=False)
        return self._handed_out

    def advance(self, ready: Ready) -> None:
        """The work of ``ready`` is done: stored, synced where it says so, sent and applied."""
        assert self._handed_out is ready, "not the Ready that was handed out"
        self._handed_out = None
        raft = self._raft
        log = raft.log
        if ready.entries or self._own_votes:
            self._take_own_answers(ready)
        if ready.entries:
            log.stable_to(ready.entries[-1].index, ready.entries[-1].term)
        if ready.snapshot is not None:
            index = ready.snapshot.meta.index
            log.stable_snapshot_to(index)
            log.applied_to(index)
        if ready.committed_entries:
            log.applied_to(ready.committed_entries[-1].index)
            proposing.release(raft, ready.committed_entries)
        if ready.snapshot is not None or ready.committed_entries:
            membership.leave_joint_when_due(raft)

    def _take_own_answers(self, ready: Ready) -> None:
        raft = self._raft
        for vote in self._own_votes:
            stepping.step(raft, vote)
        term, index = self._own_append
        own = raft.tracker.own
        if ready.entries and term == raft.term and raft.role is _LEADER and own is not None:
            replication.acknowledged(raft, raft.id, own, index)

    @property
    def term(self) -> int:
        """The current term."""
        return self._raft.term

    @property
    def role(self) -> Role:
        """What this node is in its term."""
        return self._raft.role

    @property
    def leader(self) -> int:
        """Who leads, as far as this node knows; 0 for nobody."""
        return self._raft.leader

    @property
    def silent_ticks(self) -> int:
        """How long the leader has said nothing, in a node that does not lead. Who cannot stand for
        election goes on believing in it."""
        return self._raft.election_elapsed

    def status(self) -> Status:
        """Everything that there is to know, for people."""
        return status_of(self._raft)

    def conf_state(self) -> ConfState:
        """Who the members are."""
        return self._raft.tracker.conf_state

    def basic_status(self) -> BasicStatus:
        """What changes often."""
        return basic_status_of(self._raft)
