"""Provides an agent's read-only view of the Raft membership."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core import confchange
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.core.tracker import Tracker
from blixard.consensus.raft.membership import Following, Standing
from blixard.model.errors import BlixardError, Code


class Outside:
    """Implements `blixard.consensus.raft.membership.Membership` for an agent.

    :param changes: advances on each change of leader, term or configuration.
    """

    def __init__(self, standing: Callable[[], Standing], changes: Watermark) -> None:
        self.standing = standing
        self._changes = changes

    async def standings(self) -> AsyncIterator[Standing]:
        """See `Membership`."""
        async for _ in self._changes.watch():
            yield self.standing()

    def following(self) -> Mapping[int, Following]:
        """See `Membership`."""
        return {}

    async def change(self, change: ConfChange) -> ConfState:
        """See `Membership`."""
        raise _leads_not()

    async def transfer(self, to: int) -> None:
        """See `Membership`."""
        raise _leads_not()


def changed(configuration: ConfState, change: ConfChange) -> ConfState:
    """Return the configuration that the members compute from a committed change.

    Raises `ConfChangeRefused` if the members reject the change.
    """
    tracker = Tracker(0, 1, 0)
    tracker.install(*confchange.restored(tracker, configuration, 0))
    return confchange.apply_change(tracker, change, 0).conf_state


def _leads_not() -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "only the leader can change the membership, and this node is an agent",
    )
