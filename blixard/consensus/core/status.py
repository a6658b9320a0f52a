"""Reports the status of a Raft node for diagnostics and metrics."""

from __future__ import annotations

import msgspec

from blixard.consensus.core.messages import ConfState, HardState, Role, SoftState
from blixard.consensus.core.progress import Progress
from blixard.consensus.core.raft import Raft


class ProgressStatus(msgspec.Struct, frozen=True):
    """The leader's view of one node's log. ``state`` is probe, replicate or snapshot.

    ``responsive`` is true if the node has responded within the last two election timeouts.
    """

    state: str
    match: int
    next: int
    learner: bool
    paused: bool
    pending_snapshot: int
    recent_active: bool
    responsive: bool
    inflight: int
    inflight_full: bool


class BasicStatus(msgspec.Struct, frozen=True):
    """The part of a node's status that is cheap to compute."""

    id: int
    hard_state: HardState
    soft_state: SoftState
    applied: int
    last_index: int
    lead_transferee: int


class Status(msgspec.Struct, frozen=True):
    """The status of a node and, on the leader, the progress of all nodes."""

    basic: BasicStatus
    conf_state: ConfState
    progress: dict[int, ProgressStatus]


def status_of(raft: Raft) -> Status:
    """Return the full status of a node."""
    progress = raft.tracker.progress if raft.role is Role.LEADER else {}
    return Status(
        basic_status_of(raft),
        raft.tracker.conf_state,
        {node: _progress_status(peer) for node, peer in progress.items()},
    )


def basic_status_of(raft: Raft) -> BasicStatus:
    """Return the frequently changing part of a node's status."""
    return BasicStatus(
        raft.id,
        raft.hard_state,
        SoftState(raft.leader, raft.role),
        raft.log.applied,
        raft.log.last_index(),
        raft.lead_transferee,
    )


def _progress_status(progress: Progress) -> ProgressStatus:
    return ProgressStatus(
        state=progress.state.name.lower(),
        match=progress.match,
        next=progress.next,
        learner=progress.learner,
        paused=progress.is_paused,
        pending_snapshot=progress.pending_snapshot,
        recent_active=progress.recent_active,
        responsive=progress.recent_active or progress.previously_active,
        inflight=len(progress.inflights),
        inflight_full=progress.inflights.is_full,
    )
