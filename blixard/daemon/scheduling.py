"""The loop that takes a node's scheduled backups, joined to its stores and its policies."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from blixard.config.settings import Settings
from blixard.model.command import Body
from blixard.model.record import Outcome
from blixard.reconcile.schedule_loop import ScheduleLoop, SchedulePorts
from blixard.services.pipeline import Pipeline
from blixard.services.scheduled_backups import ScheduledBackups


def schedule_loop(
    settings: Settings,
    pipeline: Pipeline,
    propose: Callable[[Body], Awaitable[Outcome]],
    on_failure: Callable[[BaseException], None],
) -> ScheduleLoop:
    """:param propose: as this node."""
    core = pipeline.core
    ports = SchedulePorts(
        node=core.node,
        state=lambda: core.state,
        watch=core.consensus.watch,
        propose=propose,
        now_ms=core.now_ms,
        backups=ScheduledBackups(core, pipeline.judge, propose),
        at_once=settings.backup.scheduled_at_once,
    )
    return ScheduleLoop(ports, on_failure=on_failure)
