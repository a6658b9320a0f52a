"""Transfers leadership to the voter that `blixard.reconcile.cluster.leadership` chooses."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog

from blixard.consensus.raft.membership import Membership
from blixard.model.errors import BlixardError
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.leadership import Handicaps, better_leader
from blixard.state.cluster import ClusterState
from blixard.state.nodes.links import cut_peers, is_cut

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, kw_only=True)
class LeadershipTransfer:
    """Compares the leader with the other voters after each poll of their clocks."""

    state: Callable[[], ClusterState]
    membership: Membership
    clocks: Clocks

    async def transfer_if_better(self) -> None:
        """On the leader, transfer leadership if another voter is better."""
        status, state = self.membership.status(), self.state()
        if not status.is_leader:
            return
        handicaps = self._handicaps(state, status.node)
        if status.node not in handicaps:
            return
        if successor := better_leader(state, status, self.membership.member_progress(), handicaps):
            causes = [name for name, value in handicaps[status.node]._asdict().items() if value]
            _log.warning("transferring leadership to a better voter", to=successor, causes=causes)
            with suppress(BlixardError):
                await self.membership.transfer_leadership(successor)

    def _handicaps(self, state: ClusterState, own_id: int) -> dict[int, Handicaps]:
        """Return the handicaps of this node, and of each voter whose clock is known."""
        clocks = self.clocks
        return {
            voter.id: Handicaps(
                clock_skew=(
                    bool(clocks.skew_error) if voter.id == own_id else clocks.is_skewed(voter.id)
                ),
                slow_log_disk=bool(voter.slow_flush_ms),
                cut_voters=sum(is_cut(state, voter.name, other.name) for other in state.voters()),
                cut_members=len(cut_peers(state, voter.name)),
            )
            for voter in state.voters()
            if voter.id == own_id or clocks.ahead_ms(voter.id) is not None
        }
