"""Records in the state whether this node's clock is wrong. The scheduler reads that record.

Each node reports for itself, because the leader does not poll the clocks of agent nodes (which copy
the log without being Raft members).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body, ReportClock
from blixard.model.replicated.records import Outcome
from blixard.reconcile.cluster.clock_loop import POLL_SECONDS
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


def pending_clock_report(state: ClusterState, node: str, clocks: Clocks) -> ReportClock | None:
    """Return the report to propose, or None if the state is up to date."""
    member = state.members.get(node)
    if member is None or node not in state.nodes:
        return None
    if not clocks.is_certain:  # A daemon that has just started has not polled the voters yet.
        return None
    wrong = clocks.is_skewed(member.id)
    return None if wrong == (node in state.wrong_clocks) else ReportClock(wrong=wrong)


class ClockReportLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self,
        node: str,
        clocks: Clocks,
        *,
        state: Callable[[], ClusterState],
        propose: Callable[[Body], Awaitable[Outcome]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._clocks = clocks
        self._state = state
        self._propose = propose
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop; the consensus engine must have started."""
        self._task = spawn(self._run(), name="clock report", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if report := pending_clock_report(self._state(), self._node, self._clocks):
                try:
                    await self._propose(report)
                except BlixardError as error:
                    _log.info("failed to report this host's clock status", error=str(error))
