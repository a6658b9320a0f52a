"""Builds the backup schedule loop with the node's stores and policies, and updates its gauges."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from blixard.config.settings import Settings
from blixard.config.time_zones import zone_or_utc
from blixard.model.command import Body
from blixard.model.record import Outcome
from blixard.model.schedule import ScheduledVm
from blixard.observability.metrics import Metrics
from blixard.reconcile.backup.schedule_loop import ScheduleLoop, SchedulePorts
from blixard.scheduler.backup import due as backup_turns
from blixard.services.backup.scheduled_runs import ScheduledBackups
from blixard.services.pipeline import Pipeline
from blixard.state.cluster import ClusterState


def schedule_loop(
    settings: Settings,
    pipeline: Pipeline,
    propose: Callable[[Body], Awaitable[Outcome]],
    on_failure: Callable[[BaseException], None],
) -> ScheduleLoop:
    """Create the loop. :param propose: proposes a command as this node."""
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


async def update_schedules(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Update the gauges of the backup schedules."""

    def count() -> dict[str, list[ScheduledVm]]:
        return {
            name: list(
                backup_turns.standing(state, schedule, now_ms, zone_or_utc(schedule.spec.time_zone))
            )
            for name, schedule in state.schedules.items()
        }

    # Count in a thread, because each schedule may scan all VMs.
    metrics.schedules.set(await asyncio.to_thread(count) if state.schedules else {}, now_ms)
