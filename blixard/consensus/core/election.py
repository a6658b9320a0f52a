"""Implements leader election and leadership transfer (thesis, 3.4, 3.10, 9.6)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core import outbound
from blixard.consensus.core.messages import NO_NODE, Message, MessageKind, Role
from blixard.consensus.core.quorum import VoteResult

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft

_VOTE, _VOTE_RESP = MessageKind.VOTE, MessageKind.VOTE_RESP
_PRE_VOTE, _PRE_VOTE_RESP = MessageKind.PRE_VOTE, MessageKind.PRE_VOTE_RESP

# The context of a VOTE during a leadership transfer. Voters normally ignore a VOTE if they have
# heard from the leader recently. They do answer a VOTE with this context, because the leader itself
# requested the election.
TRANSFER_CONTEXT = b"handed over"


def campaign(raft: Raft, *, is_transfer: bool = False) -> None:
    """Start an election if this node is eligible to become leader."""
    if raft.role is Role.LEADER or not raft.promotable or raft.log.has_unapplied_conf_change():
        # If a configuration change is committed but not yet applied, an election would count votes
        # in the outdated configuration.
        return
    if raft.config.pre_vote and not is_transfer:
        _start_pre_vote(raft)
    else:
        _start_election(raft, TRANSFER_CONTEXT if is_transfer else b"")


def _start_pre_vote(raft: Raft) -> None:
    raft.become_pre_candidate()
    _request_votes(raft, _PRE_VOTE, _PRE_VOTE_RESP, raft.term + 1, b"")


def _start_election(raft: Raft, context: bytes) -> None:
    raft.become_candidate()
    _request_votes(raft, _VOTE, _VOTE_RESP, raft.term, context)


def _request_votes(
    raft: Raft, kind: MessageKind, response_kind: MessageKind, term: int, context: bytes
) -> None:
    last_index, last_term = raft.log.last_index(), raft.log.last_term()
    for voter in raft.tracker.voter_ids:
        if voter == raft.id:
            # Like any other vote, the node's own vote counts only once it is durable.
            raft.own_votes.append(Message(response_kind, voter, voter, term))
        else:
            raft.messages.append(
                Message(kind, voter, raft.id, term, last_term, last_index, context=context)
            )


def handle_vote_response(raft: Raft, message: Message) -> None:
    """Handle a VOTE_RESP on a candidate or a PRE_VOTE_RESP on a pre-candidate."""
    if message.reject_commit > raft.log.committed:
        _learn_commit(raft, message)
    if raft.role is Role.FOLLOWER:
        return
    is_pre_vote = raft.role is Role.PRE_CANDIDATE
    if is_pre_vote and message.kind is _VOTE_RESP:
        _count_late_vote(raft, message)
        return
    if message.kind is not (_PRE_VOTE_RESP if is_pre_vote else _VOTE_RESP):
        return
    # Only the first response from each voter counts.
    raft.tracker.votes.setdefault(message.sender, not message.reject)
    result = raft.tracker.vote_result()
    if result is VoteResult.LOST:
        raft.become_follower(raft.term, NO_NODE)
    elif result is VoteResult.WON and is_pre_vote:
        _start_election(raft, b"")
    elif result is VoteResult.WON:
        raft.become_leader()
        outbound.broadcast_append(raft)


def _count_late_vote(raft: Raft, message: Message) -> None:
    """Count a vote that arrives after the candidate has timed out and started a pre-vote.

    A voter with a slow disk answers later than the election timeout. A pre-vote changes neither the
    term, the vote nor the log, so the result is that of a candidate with a longer timeout.
    """
    if raft.open_election is None:
        return
    raft.open_election.setdefault(message.sender, not message.reject)
    if raft.tracker.tally(raft.open_election) is VoteResult.WON:
        raft.become_leader()
        outbound.broadcast_append(raft)


def _learn_commit(raft: Raft, message: Message) -> None:
    """Adopt the commit index from a vote rejection if the local log has that entry.

    This step prevents a deadlock after a leader has applied its own removal and stepped down.
    Candidates that do not know that the removal is committed may still need the former leader's
    vote. The former leader refuses that vote if its log is ahead of theirs. The commit index in the
    rejection lets the candidates apply the removal and win without that vote.
    """
    log = raft.log
    if log.matches(message.reject_commit, message.reject_commit_term):
        log.commit_to(message.reject_commit)
        if log.has_unapplied_conf_change():
            # Abandon the election, because it counts votes in an outdated configuration.
            raft.become_follower(raft.term, NO_NODE)


def handle_vote_request(raft: Raft, message: Message) -> None:
    """Handle a VOTE or PRE_VOTE for the current term, or a PRE_VOTE for a future term.

    A learner votes too, because it may have been promoted to voter without knowing it yet.
    """
    is_pre_vote = message.kind is _PRE_VOTE
    response_kind = _PRE_VOTE_RESP if is_pre_vote else _VOTE_RESP
    can_vote = (
        raft.vote == message.sender
        or (raft.vote == NO_NODE and raft.leader == NO_NODE)
        or (is_pre_vote and message.term > raft.term)
    )
    if not can_vote or not raft.log.is_up_to_date(message.index, message.log_term):
        _reject_vote(raft, response_kind, message.sender)
        return
    # Respond with the term of the request. A PRE_VOTE may carry a future term, which this node has
    # not adopted.
    raft.respond(response_kind, message.sender, term=message.term)
    if not is_pre_vote:
        raft.election_elapsed = 0
        raft.vote = message.sender


def _reject_vote(raft: Raft, response_kind: MessageKind, candidate: int) -> None:
    committed = raft.log.committed
    raft.responses.append(
        Message(
            response_kind,
            candidate,
            raft.id,
            raft.term,
            reject=True,
            reject_commit=committed,
            reject_commit_term=raft.log.term(committed),
        )
    )


def handle_timeout_now(raft: Raft, message: Message) -> None:
    """Handle a TIMEOUT_NOW on a follower: start an election to take over leadership."""
    campaign(raft, is_transfer=True)


def handle_transfer(raft: Raft, message: Message) -> None:
    """Handle a TRANSFER_LEADER on the leader: transfer leadership to ``message.sender``."""
    transferee = message.sender
    progress = raft.tracker.progress.get(transferee)
    if progress is None or progress.learner or transferee in (raft.id, raft.lead_transferee):
        return
    # The transfer must finish within one election timeout. Proposals are dropped meanwhile so that
    # the transferee can catch up.
    raft.election_elapsed = 0
    raft.lead_transferee = transferee
    if progress.match == raft.log.last_index():
        outbound.send_timeout_now(raft, transferee)
    else:
        outbound.send_append(raft, transferee, progress)


def forward_transfer(raft: Raft, message: Message) -> None:
    """Forward a TRANSFER_LEADER from a follower to the leader."""
    if raft.leader != NO_NODE:
        raft.messages.append(
            Message(MessageKind.TRANSFER_LEADER, raft.leader, message.sender, raft.term)
        )


def check_quorum(raft: Raft) -> None:
    """Step down unless a quorum has responded within the last election timeout (thesis, 6.2)."""
    if not raft.tracker.is_quorum_active():
        raft.become_follower(raft.term, NO_NODE)
    for _, progress in raft.tracker.others:
        progress.previously_active, progress.recent_active = progress.recent_active, False
