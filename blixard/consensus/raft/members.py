"""Reads and changes Raft membership through the core."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import KW_ONLY, dataclass

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.errors import ConfChangeRejected, ProposalDropped
from blixard.consensus.core.messages import ConfChange, ConfState, Role
from blixard.consensus.core.node import RawNode
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.raft.proposals import Proposals
from blixard.model.errors import BlixardError, Code

_LEADER = Role.LEADER


@dataclass(frozen=True)
class RaftMembership:
    """Implements `blixard.consensus.raft.membership.Membership` on top of a Raft core.

    :param changes: advances on each change of leader, term or configuration.
    :param transfer_seconds: returns the timeout for a leadership transfer.
    """

    core: RawNode
    proposals: Proposals
    _: KW_ONLY
    changes: Watermark
    wake: Callable[[], None]
    transfer_seconds: Callable[[], float]

    def status(self) -> RaftStatus:
        """Return the current status."""
        status = self.core.basic_status()
        return RaftStatus(
            node=status.id,
            leader=status.soft_state.leader,
            term=status.hard_state.term,
            commit=status.hard_state.commit,
            applied=status.applied,
            configuration=self.core.conf_state(),
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        """Yield the status now and on each change of leader, term or configuration."""
        async for _ in self.changes.watch():
            yield self.status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Return each member's replication progress; empty unless this node is the leader."""
        own_id = self.core.status().basic.id
        return {
            node: MemberProgress(
                matched=progress.match, active=progress.responsive or node == own_id
            )
            for node, progress in self.core.status().progress.items()
        }

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """Change the configuration and return it once applied. Fails on a non-leader."""
        self._require_leader("change the membership")
        try:
            index = self.core.propose_conf_change(change)
        except ProposalDropped as error:
            raise BlixardError(Code.UNAVAILABLE, error.message, retry_after=1.0) from None
        applied = self.proposals.await_entry(LogPosition(self.core.term, index))
        self.wake()
        result = await applied
        if isinstance(result, ConfState):
            return result
        reason = "another membership change is in progress, or was when this change was proposed"
        if isinstance(result, ConfChangeRejected):
            reason = result.message
        raise BlixardError(
            Code.CONFLICT, f"the membership was not changed: {reason}", retry_after=1.0
        )

    async def transfer_leadership(self, to: int) -> None:
        """Transfer leadership to the voter ``to``. Fails on a non-leader."""
        self._require_leader("transfer leadership")
        before = self.status()
        if to not in before.configuration.voters:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"member {to} is not a voter and cannot become the leader",
                field="to",
            )
        if to == before.node:
            return
        self.core.transfer_leader(to)
        self.wake()
        try:
            async with asyncio.timeout(self.transfer_seconds()):
                async for status in self.watch_status():
                    if status.leader not in (0, before.node):
                        return
        except TimeoutError:
            pass
        raise BlixardError(
            Code.UNAVAILABLE, f"the leadership transfer to member {to} timed out", retry_after=1.0
        )

    def best_successor(self) -> int:
        """Return the ID of the most up-to-date active voter other than this node.

        Returns 0 if there is no such voter, or if this node is not the leader.
        """
        status = self.status()
        candidates = [
            (progress.matched, node)
            for node, progress in self.member_progress().items()
            if progress.active and node != status.node and node in status.configuration.voters
        ]
        return max(candidates)[1] if candidates else 0

    def _require_leader(self, action: str) -> None:
        if self.core.role is not _LEADER:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"only the leader can {action}; the leader is member "
                f"{self.core.leader or 'unknown'}",
            )
