"""Handles followers' responses on the leader and decides what to send next."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core import outbound, read_index
from blixard.consensus.core.errors import InvalidMessage
from blixard.consensus.core.messages import Message
from blixard.consensus.core.progress import Progress, ProgressState

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft

_PROBE, _REPLICATE, _SNAPSHOT = ProgressState


def handle_append_response(raft: Raft, message: Message) -> None:
    """Handle an APP_RESP on the leader. Raises `InvalidMessage`."""
    progress = raft.tracker.progress.get(message.sender)
    if progress is None:
        return
    if message.index > raft.log.last_index():
        # A leader's log never shrinks during its term, so this index cannot have been sent.
        raise InvalidMessage(
            "message.index",
            f"node {message.sender} responded for entry {message.index} in term {raft.term}, but "
            f"the leader's log ends at {raft.log.last_index()}",
        )
    progress.recent_active = True
    if message.reject:
        _handle_rejection(raft, message, progress)
    else:
        record_ack(raft, message.sender, progress, message.index)


def _handle_rejection(raft: Raft, message: Message, progress: Progress) -> None:
    hint = message.reject_hint
    if message.log_term:
        # Up to `hint`, the follower has no term above `log_term`. Skip all of the leader's entries
        # with higher terms at once, because they cannot match (Raft paper, end of 5.3).
        hint, _ = raft.log.find_conflict_by_term(hint, message.log_term)
    if progress.decrease_to(message.index, hint):
        if progress.state is _REPLICATE:
            progress.become_probe()
        outbound.send_append(raft, message.sender, progress)


def record_ack(raft: Raft, node: int, progress: Progress, index: int) -> None:
    """Record that ``node``, possibly the leader itself, has stored the log up to ``index``."""
    state = progress.state
    if not progress.update(index) and not (state is _PROBE and progress.match == index):
        return
    if state is _REPLICATE:
        progress.inflights.free_to(index)
    elif state is _PROBE:
        progress.become_replicate()
    elif progress.match + 1 >= raft.log.first_index():
        # The node was waiting for a snapshot, but can now catch up from the leader's log. Resume
        # replication, even if the node did not install the snapshot that was last sent.
        progress.become_probe()
        progress.become_replicate()
    # Acknowledgements of committed entries cannot advance the commit index.
    if index > raft.log.committed and raft.maybe_commit():
        read_index.start_deferred(raft)
        outbound.broadcast_append(raft)
    elif node != raft.id and progress.sent_commit < min(raft.log.committed, progress.next - 1):
        outbound.send_append(raft, node, progress)
    if node == raft.id:
        return
    while outbound.send_append(raft, node, progress, send_if_empty=False):
        pass
    if node == raft.lead_transferee and progress.match == raft.log.last_index():
        outbound.send_timeout_now(raft, node)


def handle_heartbeat_response(raft: Raft, message: Message) -> None:
    """Handle a HEARTBEAT_RESP on the leader."""
    progress = raft.tracker.progress.get(message.sender)
    if progress is None:
        return
    progress.recent_active, progress.owes_heartbeat_response = True, False
    # In-flight messages may have been lost, so allow another probe.
    progress.flow_paused = False
    if progress.match < raft.log.last_index() or progress.state is _PROBE:
        outbound.send_append(raft, message.sender, progress)
    if message.context:
        read_index.handle_ack(raft, message)


def handle_snapshot_status(raft: Raft, message: Message) -> None:
    """Handle a SNAP_STATUS, which reports the end of a snapshot transfer."""
    progress = raft.tracker.progress.get(message.sender)
    if progress is None or progress.state is not _SNAPSHOT:
        return
    if message.reject:
        progress.pending_snapshot = 0
    progress.become_probe()
    # Pause sending. After a success, the node's APP_RESP ends the pause. After a failure, the next
    # heartbeat response ends the pause and triggers a retry.
    progress.flow_paused = True


def handle_unreachable(raft: Raft, message: Message) -> None:
    """Handle an UNREACHABLE: switch to probing, because in-flight messages are probably lost."""
    progress = raft.tracker.progress.get(message.sender)
    if progress is not None and progress.state is _REPLICATE:
        progress.become_probe()
