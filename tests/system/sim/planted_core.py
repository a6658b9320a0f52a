"""Known bugs of Raft implementations, each planted by replacing a function of the core."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import msgspec

from blixard.consensus.core import (
    dispatch,
    election,
    follower,
    outbound,
    proposal,
    quorum,
    raft,
    read_index,
    ready,
    replication,
    tracker,
)
from blixard.consensus.core.log import RaftLog
from blixard.consensus.core.messages import (
    Entry,
    HardState,
    Message,
    MessageKind,
    Role,
    Snapshot,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.progress import Progress
from blixard.consensus.core.raft import Raft
from blixard.consensus.core.ready import Ready
from blixard.consensus.core.tracker import Tracker

Patch = tuple[Any, str, Any]


@dataclass(frozen=True)
class Defect:
    """A planted bug: its patches, and the written scenarios that expose it.

    If ``simulated`` is set, simulation also searches for the bug when no scenario exposes it.
    """

    name: str
    patches: tuple[Patch, ...]
    scenarios: tuple[str, ...]
    simulated: bool = True

    @contextmanager
    def planted(self) -> Iterator[None]:
        """Apply the patches for the duration of the context."""
        before = [(owner, name, owner.__dict__[name]) for owner, name, _ in self.patches]
        handlers = list(dispatch.HANDLERS)
        try:
            for owner, name, new in self.patches:
                old = owner.__dict__[name]
                setattr(owner, name, new)
                # The dispatch tables hold direct references to the functions.
                for role, table in enumerate(dispatch.HANDLERS):
                    dispatch.HANDLERS[role] = tuple(new if h is old else h for h in table)
            yield
        finally:
            for owner, name, old in before:
                setattr(owner, name, old)
            dispatch.HANDLERS[:] = handlers


def _commit_any_term(self: Raft) -> bool:
    index = self.tracker.committed()
    if index <= self.log.committed:
        return False
    self.log.commit_to(index)
    return True


def _count_unsynced_leader(self: Raft) -> bool:
    own = self.tracker.own
    if own is not None and self.role is Role.LEADER:
        own.update(self.log.last_index())
    return _maybe_commit(self)


_maybe_commit = Raft.maybe_commit
_ready = RawNode.ready
_install = Tracker.install
_become_leader = Raft.become_leader
_accept_higher_term = dispatch._accept_higher_term
_vote = election.handle_vote_request


def _ready_without(
    change: Callable[[HardState], HardState],
) -> Callable[[RawNode], Ready]:
    def changed(self: RawNode) -> Ready:
        given = _ready(self)
        if given.hard_state is not None:
            given = msgspec.structs.replace(given, hard_state=change(given.hard_state))
            self._current_ready = given
        return given

    return changed


def _match_no_entries(self: RaftLog, index: int, entries: Sequence[Entry]) -> int:
    return 0


def _match_by_length(self: RaftLog, index: int, entries: Sequence[Entry]) -> int:
    return min(len(entries), self.last_index() - index)


def _read_without_quorum(node: Raft, requester: int, context: bytes) -> None:
    read_index._grant_read(node, node.log.committed, requester, context)


def _read_before_own_commit(node: Raft, message: Message) -> None:
    read_index._start_read(node, message.sender, message.context)


def _forget_inherited_changes(self: Raft) -> None:
    _become_leader(self)
    self.pending_conf_index = 0


def _accept_stale_responses(node: Raft, message: Message) -> None:
    if message.kind is MessageKind.APP_RESP and node.role is Role.LEADER:
        replication.handle_append_response(node, message)


def _decrease_always(self: Progress, rejected: int, hint: int) -> bool:
    self._regress(max(min(rejected, hint + 1), 1))
    self.match = min(self.match, self.next - 1)
    self.flow_paused = False
    return True


def _no_second_last_change(self: RaftLog) -> int:
    return 0


def _raise_term_for_pre_vote(node: Raft, message: Message) -> bool:
    if message.kind is MessageKind.PRE_VOTE:
        node.become_follower(message.term, 0)
        return True
    return _accept_higher_term(node, message)


def _no_lease(node: Raft, message: Message) -> bool:
    return _accept_higher_term(
        node, msgspec.structs.replace(message, context=election.TRANSFER_CONTEXT)
    )


def _count_learners(self: Tracker, conf_state: Any, progress: Any) -> None:
    _install(self, conf_state, progress)
    self._incoming_progress = [
        self.progress[node] for node in sorted({*conf_state.voters, *conf_state.learners})
    ]


def _restore_anything(node: Raft, snapshot: Snapshot) -> bool:
    node.log.restore(snapshot)
    node.use_configuration(snapshot.meta.conf_state)
    return True


def _commit_beyond_the_message(node: Raft, message: Message) -> None:
    node.election_elapsed, node.leader = 0, message.sender
    log = node.log
    if message.index < log.committed:
        node.respond(MessageKind.APP_RESP, message.sender, log.committed)
    elif log.try_append(message.index, message.log_term, message.entries):
        log.commit_to(min(message.commit, log.last_index()))
        last = message.index + len(message.entries)
        node.respond(MessageKind.APP_RESP, message.sender, last)
    else:
        follower._reject_append(node, message)


def _acknowledge_entire_log(node: Raft, message: Message) -> None:
    node.election_elapsed, node.leader = 0, message.sender
    log = node.log
    if message.index >= log.committed and not log.try_append(
        message.index, message.log_term, message.entries
    ):
        follower._reject_append(node, message)
        return
    last = message.index + len(message.entries)
    if message.index >= log.committed:
        log.commit_to(min(message.commit, last))
    node.respond(MessageKind.APP_RESP, message.sender, log.last_index())


def _heartbeat_commits_all(node: Raft) -> None:
    for number, _ in node.tracker.others:
        node.messages.append(
            Message(
                MessageKind.HEARTBEAT,
                number,
                node.id,
                node.term,
                commit=min(node.log.committed, node.log.last_index()),
                context=node.reads.heartbeat_context,
            )
        )


def _follow_heartbeat_loosely(node: Raft, message: Message) -> None:
    node.election_elapsed, node.leader = 0, message.sender
    node.log.commit_to(min(message.commit, node.log.last_index()))
    node.messages.append(
        Message(
            MessageKind.HEARTBEAT_RESP,
            message.sender,
            node.id,
            node.term,
            context=message.context,
        )
    )


def _vote_again(node: Raft, message: Message) -> None:
    node.vote = 0
    _vote(node, message)


def _always_up_to_date(self: RaftLog, index: int, term: int) -> bool:
    return True


def _no_change(self: RaftLog) -> bool:
    return False


def _one_half_index(incoming: Sequence[int], outgoing: Sequence[int]) -> int:
    return quorum.majority_index(incoming)


def _one_half_vote(incoming: Any, outgoing: Any, votes: Any) -> Any:
    return quorum.majority_vote(incoming, votes)


def _propose_during_transfer(node: Raft) -> None:
    """No check."""


def _any_change(node: Raft, pending: int, kind: Any, data: bytes) -> str:
    return ""


def _mark_all_stable(self: RaftLog, index: int, term: int) -> None:
    self.unstable.clear()
    self._offset = index + 1


_SEND_ALL_BEFORE_SYNC = tuple(True for _ in MessageKind)

DEFECTS = (
    Defect("figure_8_commit", ((Raft, "maybe_commit", _commit_any_term),), ("figure_8",)),
    Defect(
        "leader_counts_itself_unsynced",
        ((Raft, "maybe_commit", _count_unsynced_leader),),
        ("leader_unsynced",),
    ),
    Defect(
        "vote_not_persisted",
        (
            (
                RawNode,
                "ready",
                _ready_without(lambda state: HardState(state.term, 0, state.commit)),
            ),
        ),
        ("vote_survives_restart",),
    ),
    Defect(
        "term_not_persisted",
        ((RawNode, "ready", _ready_without(lambda state: HardState(0, 0, state.commit))),),
        ("vote_survives_restart",),
    ),
    Defect(
        "two_votes_a_term", ((election, "handle_vote_request", _vote_again),), ("one_vote_a_term",)
    ),
    Defect(
        "vote_for_a_shorter_log", ((RaftLog, "is_up_to_date", _always_up_to_date),), ("short_log",)
    ),
    Defect(
        "duplicate_append_truncates",
        ((RaftLog, "_count_existing", _match_no_entries),),
        ("duplicate_append",),
    ),
    Defect(
        "conflict_is_kept",
        ((RaftLog, "_count_existing", _match_by_length),),
        ("conflicting_append",),
    ),
    Defect(
        "read_without_a_quorum",
        ((read_index, "_start_read", _read_without_quorum),),
        ("read_deposed",),
    ),
    Defect(
        "read_before_own_commit",
        ((read_index, "handle_request", _read_before_own_commit),),
        ("read_new_leader",),
    ),
    Defect(
        "change_over_an_inherited_one",
        ((Raft, "become_leader", _forget_inherited_changes),),
        ("change_inherited",),
    ),
    Defect(
        "two_changes_at_once",
        ((proposal, "conf_change_blocker", _any_change),),
        ("change_inherited",),
    ),
    Defect(
        "commit_not_inferred_from_conf_changes",
        ((RaftLog, "second_last_conf_change", _no_second_last_change),),
        ("torn_changes",),
    ),
    Defect(
        "campaign_with_unapplied_change",
        ((RaftLog, "has_unapplied_conf_change", _no_change),),
        ("campaign_unapplied",),
    ),
    Defect(
        "stale_response_counts",
        ((dispatch, "_reject_stale", _accept_stale_responses),),
        ("stale_answer",),
    ),
    Defect(
        "stale_rejection_counts",
        ((Progress, "decrease_to", _decrease_always),),
        ("stale_refusal",),
    ),
    Defect(
        "pre_vote_raises_term",
        ((dispatch, "_accept_higher_term", _raise_term_for_pre_vote),),
        ("pre_vote",),
        simulated=False,
    ),
    Defect(
        "lease_is_ignored",
        ((dispatch, "_accept_higher_term", _no_lease),),
        ("lease",),
        simulated=False,
    ),
    Defect("learner_counts", ((Tracker, "install", _count_learners),), ("learner",)),
    Defect(
        "joint_commit_by_one_half",
        ((tracker, "joint_index", _one_half_index),),
        ("joint_halves",),
    ),
    Defect("joint_vote_by_one_half", ((tracker, "joint_vote", _one_half_vote),), ("joint_halves",)),
    Defect("old_snapshot_applied", ((follower, "_restore", _restore_anything),), ("old_snapshot",)),
    Defect(
        "commit_beyond_the_message",
        ((follower, "handle_append", _commit_beyond_the_message),),
        ("commit_of_append",),
    ),
    Defect(
        "ack_beyond_the_message",
        ((follower, "handle_append", _acknowledge_entire_log),),
        ("commit_of_append",),
    ),
    Defect(
        "heartbeat_commits_unmatched",
        (
            (outbound, "broadcast_heartbeat", _heartbeat_commits_all),
            (follower, "handle_heartbeat", _follow_heartbeat_loosely),
        ),
        ("commit_of_heartbeat",),
    ),
    Defect(
        "response_before_sync",
        ((ready, "CAN_SEND_BEFORE_SYNC", _SEND_ALL_BEFORE_SYNC),),
        ("follower_unsynced",),
    ),
    Defect(
        "proposals_during_transfer",
        ((proposal, "_check_can_propose", _propose_during_transfer),),
        ("transfer",),
        simulated=False,
    ),
    Defect(
        "replaced_entries_count_as_stored",
        ((RaftLog, "stable_to", _mark_all_stable),),
        ("replaced_while_storing",),
    ),
)
assert raft.Raft is Raft
