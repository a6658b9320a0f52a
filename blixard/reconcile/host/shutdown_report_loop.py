"""Announces the shutdown of this node's host, and withdraws the announcement after a start."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

POLL_SECONDS = 1.0
WAIT_SECONDS = 3.0
"""How long a report can delay the daemon's start or exit. Neither may depend on a quorum."""


class ShutdownReportLoop:
    """Runs until closed, because an announcement can be committed after the host has booted."""

    def __init__(
        self,
        node: str,
        *,
        state: Callable[[], ClusterState],
        propose: Callable[[Body], Awaitable[Outcome]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node, self._state, self._propose = node, state, propose
        self._on_failure = on_failure
        self._is_shutting_down = False
        self._task: asyncio.Task[None] | None = None

    async def report(self, *, is_shutting_down: bool) -> None:
        """Report the host's condition now. If that fails, the loop keeps trying."""
        self._is_shutting_down = is_shutting_down
        self._task = self._task or spawn_restarting(
            self._run, name="shutdown report", on_failure=self._on_failure
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_SECONDS):
                await self._correct_state()

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self._correct_state()

    async def _correct_state(self) -> None:
        state = self._state()
        if (self._node in state.host_shutdowns) == self._is_shutting_down:
            return
        try:
            await self._propose(ReportHostShutdown(is_shutting_down=self._is_shutting_down))
        except BlixardError as error:
            _log.debug("failed to report whether the host is shutting down", error=str(error))
