"""Commits the commands that report events, problems and deliveries."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from blixard.model.errors import BlixardError
from blixard.model.notification import Event
from blixard.model.replicated.commands import Body
from blixard.model.replicated.notifications import ReportEvent
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

Propose = Callable[[Body], Awaitable[Outcome]]

COMMIT_TIMEOUT_SECONDS = 15.0
"""Long enough for the election of a new leader."""
_RETRY_SECONDS = 0.5


async def report_event(state: Callable[[], ClusterState], propose: Propose, event: Event) -> None:
    """Queue an event that no rule raises. Does nothing in a cluster without targets."""
    if state().notifications.targets:
        await commit_report(propose, ReportEvent(event))


async def commit_report(propose: Propose, body: Body) -> None:
    """Commit a report, also across a change of leader. A failure is only logged."""
    try:
        async with asyncio.timeout(COMMIT_TIMEOUT_SECONDS):
            while True:
                try:
                    await propose(body)
                except BlixardError:
                    await asyncio.sleep(_RETRY_SECONDS)
                else:
                    return
    except TimeoutError:
        _log.warning("failed to commit a report for notifications", command=type(body).__name__)
