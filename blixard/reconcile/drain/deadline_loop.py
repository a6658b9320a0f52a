"""The leader enforces the deadlines of migrations.

The loop runs on every node and acts only while that node is the leader. The loop measures time on
its own monotonic clock, and a new leader restarts the timers. Time without a quorum therefore does
not count against a migration, whose nodes could not report progress during that time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import ExpireOperation
from blixard.reconcile.drain.loop import BatchPorts
from blixard.reconcile.migration.deadlines import (
    Elapsed,
    Stopwatch,
    active_migrations,
    expiry_command,
    migration_obstacle,
    queue_of,
    queued_progress_key,
)

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 1.0
"""How often deadlines are checked while a migration is active."""


class DeadlineLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: BatchPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop; the consensus engine must have started."""
        self._task = spawn(self._run(), name="deadlines", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop; the next leader takes over."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        ports = self._ports
        async for _ in ports.watch(lambda: (ports.state().operations,)):
            term, progress, obstacles = -1, Stopwatch(), Stopwatch()
            while active_migrations(ports.state()):
                status = ports.membership.status()
                if status.term != term or not status.is_leader:
                    term, progress, obstacles = status.term, Stopwatch(), Stopwatch()
                if status.is_leader:
                    for command in self._due_expiries(progress, obstacles):
                        await self._propose(command)
                await asyncio.sleep(CHECK_SECONDS)

    def _due_expiries(self, progress: Stopwatch, obstacles: Stopwatch) -> list[ExpireOperation]:
        ports, now = self._ports, asyncio.get_running_loop().time()
        state = ports.state()
        active = active_migrations(state)
        for stopwatch in (progress, obstacles):
            stopwatch.keep_only({migration.id for migration in active})
        due, cluster_limit = [], bool(ports.limits.cluster)
        for migration in active:
            progress_key = queued_progress_key(migration, active, cluster_limit=cluster_limit)
            elapsed = Elapsed(
                progress=progress.unchanged_for(migration.id, progress_key, now),
                obstacle=obstacles.unchanged_for(
                    migration.id, migration_obstacle(state, migration), now
                ),
            )
            queue = queue_of(migration, active, cluster_limit=cluster_limit)
            if command := expiry_command(
                state, migration, elapsed, ports.stop_timeout_seconds, queue
            ):
                due.append(command)
        return due

    async def _propose(self, command: ExpireOperation) -> None:
        """Propose the expiry. A failed proposal is due again at the next check."""
        try:
            outcome = await self._ports.propose(command)
        except BlixardError as error:
            _log.info("failed to expire migration", operation=command.id, error=str(error))
            return
        if outcome.code is None:
            _log.warning("migration missed a deadline", operation=command.id, why=command.reason)
