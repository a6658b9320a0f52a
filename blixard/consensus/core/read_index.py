"""Implements ReadIndex: a leader confirms its leadership and grants a read index (thesis, 6.4)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core import outbound
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import NO_NODE, Message, MessageKind, ReadState

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft


def handle_request(raft: Raft, message: Message) -> None:
    """Handle a READ_INDEX on the leader."""
    if not raft.has_committed_in_term():
        # The commit index may not yet include all entries committed by earlier leaders.
        raft.reads.deferred.append((message.sender, message.context))
        return
    _start_read(raft, message.sender, message.context)


def start_deferred(raft: Raft) -> None:
    """Start the reads that arrived before this leader had committed an entry of its own term."""
    deferred = raft.reads.deferred
    if deferred and raft.has_committed_in_term():
        raft.reads.deferred = []
        for requester, context in deferred:
            _start_read(raft, requester, context)


def _start_read(raft: Raft, requester: int, context: bytes) -> None:
    index = raft.log.committed
    if raft.tracker.is_sole_voter:
        _grant_read(raft, index, requester, context)
        return
    reads = raft.reads
    reads.add(index, requester, context)
    # Record the leader's own acknowledgement, which counts only if the leader is a voter. In a
    # joint configuration whose only voter is the leader, that already confirms the read.
    _record_ack(raft, raft.id, reads.round)
    if reads.has_pending:
        outbound.broadcast_heartbeat(raft)


def handle_ack(raft: Raft, message: Message) -> None:
    """Handle a heartbeat response that confirms this node's leadership for pending reads."""
    _record_ack(raft, message.sender, int.from_bytes(message.context, "big"))


def release_confirmed(raft: Raft) -> None:
    """After a configuration change, grant the reads that the new quorum has acknowledged."""
    if raft.reads.has_pending:
        _record_ack(raft, raft.id, raft.reads.round)


def _record_ack(raft: Raft, node: int, number: int) -> None:
    for read in raft.reads.record_ack(node, number, raft.tracker):
        _grant_read(raft, read.read_at, read.requester, read.context)


def _grant_read(raft: Raft, index: int, requester: int, context: bytes) -> None:
    if requester in (NO_NODE, raft.id):
        raft.read_states.append(ReadState(index, context))
        return
    kind = MessageKind.READ_INDEX_RESP
    raft.messages.append(Message(kind, requester, raft.id, raft.term, index=index, context=context))


def forward_request(raft: Raft, message: Message) -> None:
    """Forward a READ_INDEX from a follower. Raises `ProposalDropped` if there is no leader."""
    if raft.leader == NO_NODE:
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


def reject_request(raft: Raft, message: Message) -> None:
    """Reject a READ_INDEX on a candidate by raising `ProposalDropped`."""
    raise ProposalDropped("cannot get a read index: an election is in progress")


def handle_response(raft: Raft, message: Message) -> None:
    """Handle a READ_INDEX_RESP from the leader."""
    raft.read_states.append(ReadState(message.index, message.context))
