"""Reports to the cluster when the disk of this member's Raft log becomes slow or recovers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from blixard.model.replicated.log_disk import (
    RECOVERED_FLUSH_MS,
    SLOW_FLUSH_MS,
    ReportFlushTime,
)
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 5.0
REPEAT_SECONDS = 20.0
"""How often a slow disk is reported again if the log is idle.

The report causes a flush, without which an idle member would never notice the recovery.
"""


def next_report_ms(measured_ms: int, previous_ms: int) -> int:
    """Return the flush time to report, or 0 for a fast disk. Small changes are ignored."""
    if measured_ms < (RECOVERED_FLUSH_MS if previous_ms else SLOW_FLUSH_MS):
        return 0
    return previous_ms if abs(measured_ms - previous_ms) <= previous_ms // 4 else measured_ms


class FlushReportLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param flush_seconds: returns the current duration of a flush.
    """

    def __init__(
        self,
        node: str,
        flush_seconds: Callable[[], float],
        *,
        state: Callable[[], ClusterState],
        propose: Callable[[Body], Awaitable[Outcome]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node, self._flush_seconds = node, flush_seconds
        self._state, self._propose = state, propose
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []
        self._slow_ms = 0

    def slow_flush_ms(self) -> int:
        """Return the duration of a flush if the disk is slow, or else 0. Needs no quorum."""
        previous_ms = self._slow_ms
        self._slow_ms = next_report_ms(round(self._flush_seconds() * 1000), previous_ms)
        if self._slow_ms and not previous_ms:
            _log.warning("the disk of the Raft log is slow", flush_ms=self._slow_ms)
        elif previous_ms and not self._slow_ms:
            _log.info("the disk of the Raft log has recovered")
        return self._slow_ms

    def start(self) -> None:
        """Start the loop."""
        self._tasks.append(spawn(self._run(), name="flush times", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_all(*self._tasks)

    async def _run(self) -> None:
        seen, idle_seconds = self._state(), 0.0
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            state, slow_ms = self._state(), self.slow_flush_ms()
            seen, idle_seconds = state, idle_seconds + CHECK_SECONDS if state is seen else 0.0
            member = state.members.get(self._node)
            if member is None:
                continue
            needs_flush = slow_ms and idle_seconds >= REPEAT_SECONDS
            if needs_flush or slow_ms != (member.slow_flush_ms or 0):
                try:
                    await self._propose(ReportFlushTime(slow_flush_ms=slow_ms))
                except BlixardError as error:
                    _log.info("failed to report the flush time", error=str(error))
