"""Dispatches messages and ticks. Checks a message's term, then calls the role's handler."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from blixard.consensus.core import (
    election,
    follower,
    membership,
    outbound,
    proposal,
    read_index,
    replication,
)
from blixard.consensus.core.errors import InvalidMessage
from blixard.consensus.core.messages import NO_NODE, Message, MessageKind, Role
from blixard.consensus.core.raft import Raft

Handler = Callable[[Raft, Message], None]

_Kind = MessageKind
_VOTE, _PRE_VOTE, _PRE_VOTE_RESP = _Kind.VOTE, _Kind.PRE_VOTE, _Kind.PRE_VOTE_RESP
_FROM_LEADER = tuple(kind in (_Kind.APP, _Kind.HEARTBEAT, _Kind.SNAP) for kind in _Kind)
_LEADER = Role.LEADER


def _ignore(raft: Raft, message: Message) -> None:
    """Ignore a message that has no meaning in this role."""


def _handler_table(handlers: Mapping[MessageKind, Handler]) -> tuple[Handler, ...]:
    return tuple(handlers.get(kind, _ignore) for kind in _Kind)


_COMMON_HANDLERS: Mapping[MessageKind, Handler] = {
    _Kind.VOTE: election.handle_vote_request,
    _Kind.PRE_VOTE: election.handle_vote_request,
}
_CANDIDATE_HANDLERS = _handler_table(
    {
        **_COMMON_HANDLERS,
        _Kind.PROP: proposal.reject_proposal,
        _Kind.APP: follower.concede_election,
        _Kind.HEARTBEAT: follower.concede_election,
        _Kind.SNAP: follower.concede_election,
        _Kind.VOTE_RESP: election.handle_vote_response,
        _Kind.PRE_VOTE_RESP: election.handle_vote_response,
        _Kind.READ_INDEX: read_index.reject_request,
    }
)
_HANDLERS_BY_ROLE = {
    Role.FOLLOWER: _handler_table(
        {
            **_COMMON_HANDLERS,
            _Kind.PROP: proposal.forward_proposal,
            _Kind.APP: follower.handle_append,
            _Kind.HEARTBEAT: follower.handle_heartbeat,
            _Kind.SNAP: follower.handle_snapshot,
            _Kind.TRANSFER_LEADER: election.forward_transfer,
            _Kind.TIMEOUT_NOW: election.handle_timeout_now,
            _Kind.READ_INDEX: read_index.forward_request,
            _Kind.READ_INDEX_RESP: read_index.handle_response,
        }
    ),
    Role.CANDIDATE: _CANDIDATE_HANDLERS,
    Role.PRE_CANDIDATE: _CANDIDATE_HANDLERS,
    Role.LEADER: _handler_table(
        {
            **_COMMON_HANDLERS,
            _Kind.PROP: proposal.handle_proposal,
            _Kind.APP_RESP: replication.handle_append_response,
            _Kind.HEARTBEAT_RESP: replication.handle_heartbeat_response,
            _Kind.SNAP_STATUS: replication.handle_snapshot_status,
            _Kind.UNREACHABLE: replication.handle_unreachable,
            _Kind.TRANSFER_LEADER: election.handle_transfer,
            _Kind.READ_INDEX: read_index.handle_request,
        }
    ),
}

# Indexed by role and then by message kind, both of which are integers.
HANDLERS = [_HANDLERS_BY_ROLE[role] for role in Role]


def step(raft: Raft, message: Message) -> None:
    """Handle a message. Local messages, proposals and read requests have the term 0."""
    term = message.term
    if term == raft.term or not term:
        HANDLERS[raft.role][message.kind](raft, message)
    elif term > raft.term:
        if _accept_higher_term(raft, message):
            HANDLERS[raft.role][message.kind](raft, message)
    else:
        _reject_stale(raft, message)


def _accept_higher_term(raft: Raft, message: Message) -> bool:
    """Adopt a message's higher term if appropriate. Return False to ignore the message."""
    kind = message.kind
    if (kind is _VOTE or kind is _PRE_VOTE) and (
        message.context != election.TRANSFER_CONTEXT
        and raft.config.check_quorum
        and raft.leader != NO_NODE
        and raft.election_elapsed < raft.election_timeout
    ):
        # A node in contact with a leader does not help to replace that leader (thesis, 4.2.3).
        return False
    # A PRE_VOTE and a granted PRE_VOTE_RESP carry the term that the pre-candidate would start. That
    # term has not begun, so this node keeps its own term. A rejection carries the sender's actual
    # term, which this node adopts.
    if kind is _PRE_VOTE or (kind is _PRE_VOTE_RESP and not message.reject):
        return True
    raft.become_follower(message.term, message.sender if _FROM_LEADER[kind] else NO_NODE)
    return True


def _reject_stale(raft: Raft, message: Message) -> None:
    config = raft.config
    if message.kind in (_Kind.HEARTBEAT, _Kind.APP) and (config.check_quorum or config.pre_vote):
        # This node's term is higher than the leader's, for example after a partition. This node
        # therefore cannot follow the leader, and cannot win an election while the other nodes hear
        # from that leader. Responding with the higher term makes the leader step down, which forces
        # a new election.
        raft.respond(_Kind.APP_RESP, message.sender)
    elif message.kind is _PRE_VOTE:
        raft.respond(_PRE_VOTE_RESP, message.sender, reject=True)


_IS_LOCAL = tuple(kind in (_Kind.SNAP_STATUS, _Kind.UNREACHABLE) for kind in _Kind)
_WITHOUT_TERM = tuple(kind in (_Kind.PROP, _Kind.READ_INDEX) for kind in _Kind)


def validate_message(message: Message) -> None:
    """Raise `InvalidMessage` for a message that a correct node never sends to another node."""
    kind = message.kind
    if _IS_LOCAL[kind]:
        raise InvalidMessage(
            "message.kind", f"{kind.name} is a local message and must not be sent to another node"
        )
    if (message.term == 0) is not _WITHOUT_TERM[kind]:
        raise InvalidMessage("message.term", f"invalid term {message.term} in {kind.name}")
    entries = message.entries
    if kind is _Kind.APP:
        if entries and (
            entries[0].index != message.index + 1
            or entries[-1].index != message.index + len(entries)
        ):
            raise InvalidMessage(
                "message.entries",
                f"the {len(entries)} entries from {entries[0].index} to {entries[-1].index} do "
                f"not follow index {message.index} contiguously",
            )
    elif kind is _Kind.PROP and not entries:
        raise InvalidMessage("message.entries", "a proposal must not be empty")
    elif kind is _Kind.SNAP and (message.snapshot is None or not message.snapshot.meta.index):
        raise InvalidMessage("message.snapshot", "a SNAP message must contain a non-empty snapshot")


def tick(raft: Raft) -> None:
    """Advance the logical clock by one tick."""
    raft.election_elapsed += 1
    if raft.role is _LEADER:
        _tick_leader(raft)
    elif raft.election_elapsed >= raft.randomized_election_timeout and raft.promotable:
        raft.election_elapsed = 0
        election.campaign(raft)


def _tick_leader(raft: Raft) -> None:
    raft.heartbeat_elapsed += 1
    if raft.election_elapsed >= raft.election_timeout:
        raft.election_elapsed = 0
        if raft.config.check_quorum:
            election.check_quorum(raft)
            if raft.role is not _LEADER:
                return
        if raft.lead_transferee != NO_NODE:
            # The leadership transfer has timed out. Abort it and continue as leader.
            raft.lead_transferee = NO_NODE
            membership.leave_joint_when_due(raft)
    if raft.heartbeat_elapsed >= raft.config.heartbeat_tick and not _may_stay_silent(raft):
        outbound.broadcast_heartbeat(raft)


def _may_stay_silent(raft: Raft) -> bool:
    """Return whether the next heartbeat would repeat nothing that may have been lost."""
    if raft.heartbeat_elapsed >= raft.config.idle_heartbeat_tick or raft.reads.heartbeat_context:
        return False
    last_index = raft.log.last_index()
    return all(
        progress.match == last_index and not progress.owes_heartbeat_response
        for _, progress in raft.tracker.others
    )
