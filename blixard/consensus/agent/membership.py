"""Provides the read-only view of the Raft membership on an agent node (a non-member)."""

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
        """Yield the status now and on each change of leader, term or configuration."""
        async for _ in self._changes.watch():
            yield self.status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Return an empty mapping, because only the leader tracks progress."""
        return {}

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """Raise FAILED_PRECONDITION, because an agent is never the leader."""
        raise _not_leader_error()

    async def transfer_leadership(self, to: int) -> None:
        """Raise FAILED_PRECONDITION, because an agent is never the leader."""
        raise _not_leader_error()


def configuration_after(configuration: ConfState, change: ConfChange) -> ConfState:
    """Return the configuration after a committed change, computed as on a Raft member.

    Raises `ConfChangeRejected` for an invalid change, which every member rejects too.
    """
    tracker = Tracker(0, 1, 0)
    tracker.install(*confchange.restore(tracker, configuration, 0))
    return confchange.apply_change(tracker, change, 0).conf_state


def _not_leader_error() -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "only the leader can change the membership, and this node is an agent",
    )
