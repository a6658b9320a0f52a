"""Implements ReadIndex: a leader confirms its leadership and grants a read index (thesis, 6.4)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core import sending
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import NOBODY, Message, MessageKind, ReadState

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft


def take_request(raft: Raft, message: Message) -> None:
    """Handle a READ_INDEX on the leader."""
    if not raft.committed_in_own_term():
        # The commit index may not yet include all entries committed by earlier leaders.
        raft.reads.before_commit.append((message.sender, message.context))
        return
    _begin(raft, message.sender, message.context)


def release_early(raft: Raft) -> None:
    """Start the reads that arrived before this leader had committed an entry of its own term."""
    early = raft.reads.before_commit
    if early and raft.committed_in_own_term():
        raft.reads.before_commit = []
        for requester, context in early:
            _begin(raft, requester, context)


def _begin(raft: Raft, requester: int, context: bytes) -> None:
    index = raft.log.committed
    if raft.tracker.alone:
        _pass(raft, index, requester, context)
        return
    reads = raft.reads
    reads.add(index, requester, context)
    # The leader's own acknowledgement suffices if it is the only voter in both halves of a joint
    # configuration. It is not counted if the leader is not a voter.
    _take_answer_of(raft, raft.id, reads.round)
    if reads.waiting:
        sending.broadcast_heartbeat(raft)


def take_answer(raft: Raft, message: Message) -> None:
    """Handle a heartbeat response that acknowledges a read round."""
    _take_answer_of(raft, message.sender, int.from_bytes(message.context, "big"))


def release_agreed(raft: Raft) -> None:
    """Release the reads that a quorum of the new configuration has already acknowledged."""
    if raft.reads.waiting:
        _take_answer_of(raft, raft.id, raft.reads.round)


def _take_answer_of(raft: Raft, node: int, number: int) -> None:
    for read in raft.reads.answered(node, number, raft.tracker):
        _pass(raft, read.read_at, read.requester, read.context)


def _pass(raft: Raft, index: int, requester: int, context: bytes) -> None:
    if requester in (NOBODY, raft.id):
        raft.read_states.append(ReadState(index, context))
        return
    kind = MessageKind.READ_INDEX_RESP
    raft.messages.append(Message(kind, requester, raft.id, raft.term, index=index, context=context))


def forward_request(raft: Raft, message: Message) -> None:
    """Forward a READ_INDEX from a follower. Raises `ProposalDropped` if there is no leader."""
    if raft.leader == NOBODY:
        raise ProposalDropped("cannot get a read index: no leader is known")
    # The message has no term, so the leader of any term may answer it.
    raft.messages.append(
        Message(
            MessageKind.READ_INDEX,
            raft.leader,
            message.sender or raft.id,
            context=message.context,
        )
    )


def refuse_request(raft: Raft, message: Message) -> None:
    """Reject a READ_INDEX on a candidate by raising `ProposalDropped`."""
    raise ProposalDropped("cannot get a read index: an election is in progress")


def take_index(raft: Raft, message: Message) -> None:
    """Handle a READ_INDEX_RESP from the leader."""
    raft.read_states.append(ReadState(message.index, message.context))
