"""The leader migrates each new clone to its target, once the clone's disks are copied."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.model.errors import BlixardError
from blixard.reconcile.drain.loop import BatchPorts
from blixard.reconcile.outcomes import raise_if_refused
from blixard.scheduler.migration.clone_placement import plan_clone_migration
from blixard.state.vm.clone_targets import unplaced_clones

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 0.25
RETRY_SECONDS, RETRY_SECONDS_MAX = 5.0, 600.0
"""The first and the longest interval between two attempts to migrate the same clone."""


class CloneMigrationLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: BatchPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._retries: dict[str, tuple[float, float]] = {}
        """UUID of a clone -> the time of its next attempt, and the interval after that attempt."""

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn_restarting(
            self._run, name="clone migrations", on_failure=self._on_failure
        )

    async def close(self) -> None:
        """Stop the loop. The next leader takes over."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        ports = self._ports
        async for _ in ports.watch(lambda: (ports.state().loads,)):
            while True:
                # Waiting first lets one check cover the many changes of a bulk creation.
                await asyncio.sleep(CHECK_SECONDS)
                uuids = {vm.uuid for vm in unplaced_clones(ports.state())}
                self._retries = {uuid: self._retries[uuid] for uuid in uuids & self._retries.keys()}
                if not uuids:
                    break
                for uuid in sorted(uuids) if ports.membership.status().is_leader else ():
                    await self._migrate_if_due(uuid)

    async def _migrate_if_due(self, uuid: str) -> None:
        state, now = self._ports.state(), asyncio.get_running_loop().time()
        due_at, interval = self._retries.get(uuid, (now, RETRY_SECONDS))
        if (vm := state.vms.get(uuid)) is None or now < due_at:
            return
        try:
            if (body := plan_clone_migration(state, vm)) is None:
                return
            operation = replace(body.operation, id=self._ports.random(4).hex())
            raise_if_refused(await self._ports.propose(replace(body, operation=operation)))
        except BlixardError as error:
            _log.info("failed to begin the migration of a clone", vm=vm.name, error=str(error))
        self._retries[uuid] = now + interval, min(2 * interval, RETRY_SECONDS_MAX)
