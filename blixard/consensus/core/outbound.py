"""Builds the leader's outgoing messages: entries, snapshots and heartbeats."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core.errors import Compacted, SnapshotUnavailable
from blixard.consensus.core.messages import Message, MessageKind
from blixard.consensus.core.progress import Progress, ProgressState
from blixard.consensus.core.storage import NO_LIMIT

if TYPE_CHECKING:
    from blixard.consensus.core.messages import Entry
    from blixard.consensus.core.raft import Raft

_, _REPLICATE, _SNAPSHOT = ProgressState
_APP, _HEARTBEAT, _SNAP = MessageKind.APP, MessageKind.HEARTBEAT, MessageKind.SNAP


def broadcast_append(raft: Raft) -> None:
    """Send each node its missing entries, or just the commit index if it has all entries."""
    for node, progress in raft.tracker.others:
        send_append(raft, node, progress)


def broadcast_entries(raft: Raft) -> None:
    """Send each node its missing entries, if any."""
    for node, progress in raft.tracker.others:
        send_append(raft, node, progress, send_if_empty=False)


def send_append(raft: Raft, node: int, progress: Progress, *, send_if_empty: bool = True) -> bool:
    """Send one AppendEntries, or a snapshot if the entries are compacted. Return True if sent."""
    if progress.flow_paused or progress.state is _SNAPSHOT:
        return False
    log, config = raft.log, raft.config
    previous = progress.next - 1
    entries: tuple[Entry, ...] = ()
    try:
        previous_term = log.term(previous)
        if progress.state is not _REPLICATE or not progress.inflights.is_full:
            entries = log.entries_from(progress.next, config.max_size_per_message)
    except Compacted:
        return _send_snapshot(raft, node, progress)
    if not entries and not send_if_empty:
        return False
    commit = log.committed
    raft.messages.append(
        Message(_APP, node, raft.id, raft.term, previous_term, previous, entries, commit)
    )
    size = 0
    if config.max_inflight_bytes < NO_LIMIT:
        size = sum([len(entry.data) for entry in entries])
    progress.record_sent(len(entries), size)
    progress.sent_commit = commit
    return True


def _send_snapshot(raft: Raft, node: int, progress: Progress) -> bool:
    # Skip a node that has not responded recently, so that the leader does not keep sending
    # snapshots that never arrive.
    if not progress.recent_active:
        return False
    try:
        snapshot = raft.log.snapshot()
    except SnapshotUnavailable:
        return False
    progress.become_snapshot(snapshot.meta.index)
    raft.messages.append(Message(_SNAP, node, raft.id, raft.term, snapshot=snapshot))
    return True


def broadcast_heartbeat(raft: Raft) -> None:
    """Send each node a heartbeat, with the number of the latest pending ReadIndex round, if any."""
    raft.heartbeat_elapsed = 0
    context = raft.reads.heartbeat_context
    committed = raft.log.committed
    for node, progress in raft.tracker.others:
        # Limit the commit index to the match index, because the node's entries beyond the match
        # index may differ from the leader's and must not be committed.
        commit = min(progress.match, committed)
        raft.messages.append(
            Message(_HEARTBEAT, node, raft.id, raft.term, commit=commit, context=context)
        )
        progress.sent_commit, progress.owes_heartbeat_response = commit, True


def send_timeout_now(raft: Raft, node: int) -> None:
    """Instruct an up-to-date node to start an election immediately (thesis, 3.10)."""
    raft.messages.append(Message(MessageKind.TIMEOUT_NOW, node, raft.id, raft.term))
