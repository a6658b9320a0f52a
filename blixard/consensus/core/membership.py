"""Applies configuration changes and leaves joint configurations (thesis, chapter 4).

A configuration takes effect when its entry is applied, not when it is appended. A leader proposes a
change only after applying the previous change and all entries from earlier terms.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.consensus.core import confchange, outbound, proposal, read_index
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import NO_NODE, ConfChange, ConfState, EntryKind, Role

if TYPE_CHECKING:
    from blixard.consensus.core.raft import Raft


def apply_change(raft: Raft, change: ConfChange) -> ConfState:
    """Apply a committed configuration change. Raises `ConfChangeRejected`."""
    changed = confchange.apply_change(raft.tracker, change, raft.log.last_index())
    raft.tracker.install(*changed)
    if raft.role is Role.LEADER:
        _update_leader(raft)
    return raft.tracker.conf_state


def _update_leader(raft: Raft) -> None:
    own_progress = raft.tracker.own
    if own_progress is None or own_progress.learner:
        # This leader has been removed or demoted. Until it steps down, it leads a cluster in which
        # it has no vote (thesis, 4.2.2).
        if raft.config.step_down_on_removal:
            raft.become_follower(raft.term, NO_NODE)
        return
    if raft.maybe_commit():
        # A smaller quorum can commit entries that the larger quorum could not.
        outbound.broadcast_append(raft)
    else:
        outbound.broadcast_entries(raft)
    # The new quorum may also have confirmed pending reads already.
    read_index.release_confirmed(raft)
    if raft.lead_transferee not in raft.tracker.voter_ids:
        raft.lead_transferee = NO_NODE


def leave_joint_when_due(raft: Raft) -> None:
    """Propose leaving the joint configuration if it is marked ``auto_leave``.

    Called after entries are applied. Also called when a leadership transfer is aborted: proposals
    are dropped during a transfer, so this proposal may have to be repeated.
    """
    if (
        raft.tracker.conf_state.auto_leave
        and raft.role is Role.LEADER
        and raft.log.applied >= raft.pending_conf_index
    ):
        try:
            proposal.propose_entries(raft, [(EntryKind.CONF_CHANGE_V2, b"")])
        except ProposalDropped:
            return
