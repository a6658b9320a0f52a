"""Handles the entries, heartbeats and snapshots that a follower receives from the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core.messages import Message, MessageKind, Role, Snapshot

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft

_APP_RESP = MessageKind.APP_RESP


def handle_append(raft: Raft, message: Message) -> None:
    """Handle an APP (AppendEntries) on a follower. Raises `LogLost`."""
    raft.election_elapsed = 0
    raft.leader = message.sender
    log = raft.log
    if message.index < log.committed:
        # The message starts before this node's commit index, so it is stale. Acknowledge the log up
        # to the commit index, which is safe because every leader has all committed entries.
        raft.respond(_APP_RESP, message.sender, log.committed)
    elif log.try_append(message.index, message.log_term, message.entries):
        last = message.index + len(message.entries)
        # Commit only up to the last entry of this message, because later local entries may differ
        # from the leader's entries.
        log.commit_to(min(message.commit, last))
        raft.respond(_APP_RESP, message.sender, last)
    else:
        _reject_append(raft, message)


def _reject_append(raft: Raft, message: Message) -> None:
    log = raft.log
    hint, term = log.find_conflict_by_term(min(message.index, log.last_index()), message.log_term)
    raft.responses.append(
        Message(
            _APP_RESP,
            message.sender,
            raft.id,
            raft.term,
            log_term=term,
            index=message.index,
            reject=True,
            reject_hint=hint,
        )
    )


def handle_heartbeat(raft: Raft, message: Message) -> None:
    """Handle a HEARTBEAT on a follower. Raises `LogLost`."""
    raft.election_elapsed = 0
    raft.leader = message.sender
    raft.log.commit_to(message.commit)
    raft.messages.append(
        Message(
            MessageKind.HEARTBEAT_RESP,
            message.sender,
            raft.id,
            raft.term,
            context=message.context,
        )
    )


def handle_snapshot(raft: Raft, message: Message) -> None:
    """Handle a SNAP (InstallSnapshot) on a follower."""
    raft.election_elapsed = 0
    raft.leader = message.sender
    snapshot = message.snapshot
    assert snapshot is not None
    restored = _restore(raft, snapshot)
    raft.respond(
        _APP_RESP, message.sender, raft.log.last_index() if restored else raft.log.committed
    )


def _restore(raft: Raft, snapshot: Snapshot) -> bool:
    """Replace the log with the snapshot. Return False if the log already covers the snapshot.

    The snapshot's configuration may not include this node yet. The entry that adds this node then
    arrives after the snapshot.
    """
    meta = snapshot.meta
    if meta.index <= raft.log.committed or raft.role is not Role.FOLLOWER:
        return False
    if raft.log.matches(meta.index, meta.term):
        raft.log.commit_to(meta.index)
        return False
    raft.log.restore(snapshot)
    raft.use_configuration(meta.conf_state)
    return True


def concede_election(raft: Raft, message: Message) -> None:
    """Handle an APP, HEARTBEAT or SNAP on a candidate: another node has won this term."""
    raft.become_follower(message.term, message.sender)
    _FOLLOWER_HANDLERS[message.kind](raft, message)


_FOLLOWER_HANDLERS = {
    MessageKind.APP: handle_append,
    MessageKind.HEARTBEAT: handle_heartbeat,
    MessageKind.SNAP: handle_snapshot,
}
