"""Provides an agent's read-only view of the Raft membership."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core import confchange
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.core.tracker import Tracker
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.errors import BlixardError, Code


class AgentMembership:
    """Implements `blixard.consensus.raft.membership.Membership` for an agent.

    :param changes: advances on each change of leader, term or configuration.
    """

    def __init__(self, status: Callable[[], RaftStatus], changes: Watermark) -> None:
        self.status = status
        self._changes = changes

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        """See `Membership`."""
        async for _ in self._changes.watch():
            yield self.status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """See `Membership`."""
        return {}

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """See `Membership`."""
        raise _not_leader_error()

    async def transfer_leadership(self, to: int) -> None:
        """See `Membership`."""
        raise _not_leader_error()


def configuration_after(configuration: ConfState, change: ConfChange) -> ConfState:
    """Return the configuration that the members compute from a committed change.

    Raises `ConfChangeRejected` if the members reject the change.
    """
    tracker = Tracker(0, 1, 0)
    tracker.install(*confchange.restore(tracker, configuration, 0))
    return confchange.apply_change(tracker, change, 0).conf_state


def _not_leader_error() -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "only the leader can change the membership, and this node is an agent",
    )
