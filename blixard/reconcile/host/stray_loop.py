"""Looks for orphaned disks in pools, and for this host's domains of other nodes' VMs.

The loop only reports. Such a disk or guest may have the newest data, so an operator decides.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import compute
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.contract.storage import ListedDisk
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.unused.expected import expected_on
from blixard.reconcile.unused.files import list_claimed_uuids, list_members_disks
from blixard.reconcile.vm.plan import is_off
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import problem_on
from blixard.state.pools.orphans import is_misplaced, is_restoring, is_unscanned

_log = structlog.get_logger(__name__)

DOMAIN_SECONDS = 60.0
POOL_SECONDS = 600.0
RETRY_SECONDS = 10.0


class StrayLoop:
    """Runs until closed, and keeps its latest findings in memory.

    `misplaced` tells, by UUID, whether each misplaced domain is running. `orphans` has the UUIDs of
    the orphaned disks, by pool.
    """

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []
        self._wakeup = asyncio.Event()
        self._drives_changed = asyncio.Event()
        self.misplaced: dict[str, bool] = {}
        self.orphans: dict[str, tuple[str, ...]] = {}

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        for work in (self._watch_domains, self._watch_pools, self._watch_drives):
            self._tasks.append(spawn_restarting(work, name="strays", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_all(*self._tasks)

    def on_domain_event(self, uuid: str) -> None:
        """Look at the domains again if a misplaced domain has changed."""
        if uuid in self.misplaced:
            self._wakeup.set()

    async def find_orphans(self, pool: PoolRecord) -> list[ListedDisk]:
        """Return the orphaned disks of a pool. Volumes are omitted during a restore.

        :raises BlixardError: UNAVAILABLE if this node cannot use the pool.
        """
        ports, name = self._ports, pool.spec.name
        if reason := await ports.pools.blocker([name]):
            raise BlixardError(Code.UNAVAILABLE, reason)
        # Consult the state before and after the listing, for disks that come or go meanwhile.
        before = ports.state()
        if not pool.spec.shared and is_unscanned(before, ports.node, name):
            raise BlixardError(Code.UNAVAILABLE, "the node is comparing its data with the records")
        disks = await ports.pools.list_disks(pool)
        if disks and not pool.spec.shared:
            staged = await in_thread(partial(list_claimed_uuids, ports.pools.paths.data))
            disks = [disk for disk in disks if disk.uuid not in staged]
        await ports.read_index()
        for state in (before, ports.state()):
            expected = await compute(expected_on, state, ports.node, name)
            hides_volumes = is_restoring(state)
            disks = [
                disk
                for disk in disks
                if disk.uuid not in expected and not (disk.is_volume and hides_volumes)
            ]
        uuids = [disk.uuid for disk in disks]
        if not pool.spec.shared:
            find = partial(list_members_disks, ports.state(), ports.node, pool)
            uuids += await ports.pools.examine(pool, "drives of members", find)
        self.orphans[name] = tuple(uuids)
        return disks

    async def _watch_pools(self) -> None:
        due_at: dict[str, float] = {}
        while True:
            if self._drives_changed.is_set():
                self._drives_changed.clear()
                for pool in self._ports.state().pools.values():
                    if not pool.spec.shared:
                        due_at.pop(pool.id, None)
            for pool in self._ports.state().pools.values():
                is_due = due_at.get(pool.id, 0.0) <= time.monotonic()
                if is_due and not problem_on(pool, self._ports.node):
                    with suppress(BlixardError):  # The pool loop reports an unavailable pool.
                        # A cleanup can remove the files of a local pool without any request.
                        is_watched = await self.find_orphans(pool) and not pool.spec.shared
                        wait = DOMAIN_SECONDS if is_watched else POOL_SECONDS
                        due_at[pool.id] = time.monotonic() + wait
            await wait_for_event(self._drives_changed, RETRY_SECONDS)

    async def _watch_drives(self) -> None:
        """Notice what makes a member's directory unused data, or ends that: see `FormerRoot`."""
        state = self._ports.state
        seen: set[tuple[str, str, str]] | None = None
        async for _ in self._ports.watch(lambda: (state().pools, state().nodes)):
            drives = {
                (pool.id, node, report.token)
                for pool in state().pools.values()
                for node, report in pool.reports.items()
                if not (pool.spec.shared or report.problem or unreachable_reason(state(), node))
            }
            if seen is not None and drives != seen:
                self._drives_changed.set()
            seen = drives

    async def _watch_domains(self) -> None:
        while True:
            self._wakeup.clear()
            try:
                if len(self._ports.state().nodes) > 1:
                    await self._find_misplaced()
            except BlixardError as error:
                _log.info("failed to look for misplaced domains", error=str(error))
            await wait_for_event(self._wakeup, DOMAIN_SECONDS)

    async def _find_misplaced(self) -> None:
        ports, before = self._ports, self._ports.state()
        domains = await ports.backend.observe_all()
        self.misplaced = {
            domain.uuid: not is_off(domain)
            for domain in domains
            if all(
                is_misplaced(state, domain.uuid, ports.node) for state in (before, ports.state())
            )
        }
