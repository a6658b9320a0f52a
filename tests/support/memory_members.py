"""An in-process replicated log with the real state machine and configuration change rules.

The test decides which member is the leader and which members are reachable.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.confchange import apply_change, restore
from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.core.tracker import Tracker
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine


class MemoryLog:
    """The state shared by all members. `down` has the unreachable members."""

    def __init__(self, founder: int = 1) -> None:
        self.machine = StateMachine()
        self.applied = Watermark()
        self.configuration = ConfState(voters=(founder,))
        self.leader = founder
        self.down: set[int] = set()
        self.history: list[ConfState] = [self.configuration]
        self.changes = Watermark()

    @property
    def state(self) -> ClusterState:
        return self.machine.state

    def lead(self, node: int) -> None:
        """Make `node` the leader. 0 means no leader."""
        self.leader = node
        self.changes.advance(self.changes.value + 1)

    async def until(self, holds: Callable[[ConfState], bool], seconds: float = 60) -> None:
        """Wait until the Raft configuration satisfies `holds`."""
        async with asyncio.timeout(seconds):
            async for _ in self.changes.watch():
                if holds(self.configuration):
                    return

    async def propose(self, body: c.Body, proposer: str = "n1") -> Outcome:
        level = self.state.level if self.state.cluster_id else c.FEATURE_LEVEL
        command = c.Command(level=level, at_ms=1, proposer=proposer, body=body)
        outcome = self.machine.apply(self.applied.value + 1, c.encode(command))
        self.applied.advance(self.applied.value + 1)
        return outcome


class MemoryMember:
    """One member's `Membership`."""

    def __init__(self, log: MemoryLog, node: int) -> None:
        self._log, self.node = log, node

    def status(self) -> RaftStatus:
        applied = self._log.applied.value
        return RaftStatus(
            node=self.node,
            leader=self._log.leader,
            term=1,
            commit=applied,
            applied=applied,
            configuration=self._log.configuration,
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        async for _ in self._log.changes.watch():
            yield self.status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        if not self.status().is_leader:
            return {}
        configuration = self._log.configuration
        return {
            node: MemberProgress(
                matched=max(1, self._log.applied.value), active=node not in self._log.down
            )
            for node in (*configuration.voters, *configuration.learners)
            if node != self.node
        }

    async def change_configuration(self, change: ConfChange) -> ConfState:
        self._check_leads()
        tracker = Tracker(self.node, 1, 1)
        tracker.install(*restore(tracker, self._log.configuration, 1))
        try:
            changed = apply_change(tracker, change, 1).conf_state
        except ConfChangeRejected as error:
            raise BlixardError(Code.CONFLICT, str(error)) from error
        self._log.configuration = changed
        self._log.history.append(changed)
        self._log.lead(self._log.leader)
        return changed

    async def transfer_leadership(self, to: int) -> None:
        self._check_leads()
        if to not in self._log.configuration.voters:
            raise BlixardError(Code.FAILED_PRECONDITION, f"{to} is no voter", field="to")
        if to in self._log.down:
            raise BlixardError(Code.UNAVAILABLE, f"{to} did not take over")
        self._log.lead(to)

    def _check_leads(self) -> None:
        if not self.status().is_leader:
            raise BlixardError(Code.FAILED_PRECONDITION, "this node does not lead")
