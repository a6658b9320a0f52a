"""Reads and changes Raft membership through the core."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.errors import ConfChangeRefused, ProposalDropped
from blixard.consensus.core.messages import ConfChange, ConfState, Role
from blixard.consensus.core.node import RawNode
from blixard.consensus.raft.membership import Following, Standing
from blixard.consensus.raft.ports import Placed
from blixard.consensus.raft.proposals import Proposals
from blixard.model.errors import BlixardError, Code

_LEADER = Role.LEADER


class Members:
    """Implements `blixard.consensus.raft.membership.Membership` on top of a Raft core.

    :param changes: advances on each change of leader, term or configuration.
    :param transfer_seconds: timeout for a leadership transfer.
    """

    def __init__(
        self,
        core: RawNode,
        proposals: Proposals,
        *,
        changes: Watermark,
        wake: Callable[[], None],
        transfer_seconds: float,
    ) -> None:
        self._core = core
        self._proposals = proposals
        self._changes = changes
        self._wake = wake
        self._transfer_seconds = transfer_seconds

    def standing(self) -> Standing:
        """See `Membership`."""
        status = self._core.basic_status()
        return Standing(
            node=status.id,
            leader=status.soft_state.leader,
            term=status.hard_state.term,
            commit=status.hard_state.commit,
            applied=status.applied,
            configuration=self._core.conf_state(),
        )

    async def standings(self) -> AsyncIterator[Standing]:
        """See `Membership`."""
        async for _ in self._changes.watch():
            yield self.standing()

    def following(self) -> Mapping[int, Following]:
        """See `Membership`."""
        own = self._core.status().basic.id
        return {
            node: Following(matched=progress.match, active=progress.answers or node == own)
            for node, progress in self._core.status().progress.items()
        }

    async def change(self, change: ConfChange) -> ConfState:
        """See `Membership`."""
        self._require_lead("change the membership")
        try:
            index = self._core.propose_conf_change(change)
        except ProposalDropped as error:
            raise BlixardError(Code.UNAVAILABLE, error.message, retry_after=1.0) from None
        agreed = self._proposals.await_entry(Placed(self._core.term, index))
        self._wake()
        result = await agreed
        if isinstance(result, ConfState):
            return result
        why = "another membership change is in progress, or was when this change was proposed"
        if isinstance(result, ConfChangeRefused):
            why = result.message
        raise BlixardError(Code.CONFLICT, f"the membership was not changed: {why}", retry_after=1.0)

    async def transfer(self, to: int) -> None:
        """See `Membership`."""
        self._require_lead("transfer leadership")
        before = self.standing()
        if to not in before.configuration.voters:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"member {to} is not a voter and cannot become the leader",
                field="to",
            )
        if to == before.node:
            return
        self._core.transfer_leader(to)
        self._wake()
        try:
            async with asyncio.timeout(self._transfer_seconds):
                async for standing in self.standings():
                    if standing.leader not in (0, before.node):
                        return
        except TimeoutError:
            pass
        raise BlixardError(
            Code.UNAVAILABLE, f"the leadership transfer to member {to} timed out", retry_after=1.0
        )

    def heir(self) -> int:
        """Return the most up-to-date other active voter; 0 if there is none or on a non-leader."""
        standing = self.standing()
        candidates = [
            (progress.matched, node)
            for node, progress in self.following().items()
            if progress.active and node != standing.node and node in standing.configuration.voters
        ]
        return max(candidates)[1] if candidates else 0

    def _require_lead(self, what: str) -> None:
        if self._core.role is not _LEADER:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"only the leader can {what}; the leader is member "
                f"{self._core.leader or 'unknown'}",
            )
