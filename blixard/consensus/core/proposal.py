"""Appends proposals to the leader's log, or forwards them to the leader."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from blixard.consensus.core import outbound
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import (
    NO_NODE,
    Entry,
    EntryKind,
    Message,
    MessageKind,
    Role,
    decode_conf_change,
)
from blixard.model.errors import Code

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft

_NORMAL = EntryKind.NORMAL


def handle_proposal(raft: Raft, message: Message) -> None:
    """Handle a PROP on the leader.

    Raises `ProposalDropped`, or INVALID_ARGUMENT for a malformed configuration change.
    """
    offered = [(entry.kind, entry.data) for entry in message.entries]
    if all(kind is _NORMAL for kind, _ in offered):
        propose(raft, [data for _, data in offered])
    else:
        propose_entries(raft, offered)


def propose(raft: Raft, commands: Sequence[bytes]) -> int:
    """Append commands on the leader, broadcast them together and return the first index."""
    _check_can_propose(raft)
    _reserve_uncommitted(raft, sum(map(len, commands)))
    first, term = raft.log.last_index() + 1, raft.term
    raft.log.append(
        [Entry(term, index, _NORMAL, data) for index, data in enumerate(commands, first)]
    )
    outbound.broadcast_append(raft)
    return first


def propose_entries(raft: Raft, proposals: Sequence[tuple[EntryKind, bytes]]) -> int:
    """Append entries like `propose`, but allow configuration changes among them."""
    _check_can_propose(raft)
    first, term = raft.log.last_index() + 1, raft.term
    pending = raft.pending_conf_index
    entries: list[Entry] = []
    for index, (kind, data) in enumerate(proposals, first):
        if kind is _NORMAL:
            entries.append(Entry(term, index, _NORMAL, data))
        elif conf_change_blocker(raft, pending, kind, data):
            entries.append(Entry(term, index, _NORMAL, b""))
        else:
            entries.append(Entry(term, index, kind, data))
            pending = index
    _reserve_uncommitted(raft, sum(len(entry.data) for entry in entries))
    raft.pending_conf_index = pending
    raft.log.append(entries)
    outbound.broadcast_append(raft)
    return first


def conf_change_blocker(raft: Raft, pending_index: int, kind: EntryKind, data: bytes) -> str:
    """Return the reason why a change cannot be proposed now, or '' if it can.

    Raises INVALID_ARGUMENT if the data is not a valid change.
    """
    change = decode_conf_change(data)
    if kind is EntryKind.CONF_CHANGE and len(change.changes) != 1:
        return "a CONF_CHANGE must change exactly one node"
    if raft.config.disable_conf_change_validation:
        return ""
    if pending_index > raft.log.applied:
        return f"entry {pending_index} may be a configuration change and is not applied yet"
    if raft.tracker.joint and change.changes:
        return "the joint configuration must be left first"
    if not raft.tracker.joint and not change.changes:
        return "there is no joint configuration to leave"
    return ""


def _check_can_propose(raft: Raft) -> None:
    if raft.tracker.own is None:
        raise ProposalDropped(
            f"node {raft.id} is the leader but was removed from the configuration"
        )
    if raft.lead_transferee != NO_NODE:
        raise ProposalDropped(f"leadership is being transferred to node {raft.lead_transferee}")


def _reserve_uncommitted(raft: Raft, size: int) -> None:
    # Accept any size if nothing is uncommitted, so that a proposal larger than the limit can still
    # succeed. Always accept empty entries, such as the entry that leaves a joint configuration.
    limit = raft.config.max_uncommitted_size
    if size and raft.uncommitted_size and raft.uncommitted_size + size > limit:
        raise ProposalDropped(
            f"{raft.uncommitted_size} bytes are uncommitted, and {size} more would exceed the "
            f"limit of {limit}",
            Code.RESOURCE_EXHAUSTED,
        )
    raft.uncommitted_size += size


def release_uncommitted(raft: Raft, entries: Sequence[Entry]) -> None:
    """Stop counting applied or withdrawn entries toward ``max_uncommitted_size``."""
    if raft.uncommitted_size:
        size = sum([len(entry.data) for entry in entries])
        # Entries from earlier leaders were never counted, so clamp at zero.
        raft.uncommitted_size = max(0, raft.uncommitted_size - size)


def withdraw(raft: Raft) -> bool:
    """Remove the unstored entries from the log after a failed write. Return True if removed.

    Only the leader of a single-member cluster may do so, because no other node has its entries.
    """
    if raft.role is not Role.LEADER or raft.tracker.others or not raft.has_committed_in_term():
        return False
    release_uncommitted(raft, raft.log.withdraw_unstable())
    raft.pending_conf_index = min(raft.pending_conf_index, raft.log.last_index())
    return True


def forward_proposal(raft: Raft, message: Message) -> None:
    """Forward a PROP from a follower. Raises `ProposalDropped` if there is no leader."""
    if raft.leader == NO_NODE:
        raise ProposalDropped(f"no leader is known in term {raft.term}")
    raft.messages.append(
        Message(MessageKind.PROP, raft.leader, message.sender or raft.id, entries=message.entries)
    )


def reject_proposal(raft: Raft, message: Message) -> None:
    """Reject a PROP on a candidate by raising `ProposalDropped`."""
    raise ProposalDropped(f"an election is in progress in term {raft.term}")
