"""What a node does about VMs that were recovered elsewhere while it was away.

It ends a guest that still runs under the old permit, reports that as a split brain, sets the disks
aside, and says so. They are removed when a person orders it, and never otherwise.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.model.command import INTEGRITY_LEVEL
from blixard.model.errors import BlixardError
from blixard.model.vm_recovery import OldDiskRecord, ReportOldDisk, ReportSplitBrain
from blixard.reconcile.plan import is_off
from blixard.reconcile.ports import Ports
from blixard.vm import old_disks
from blixard.vm.backend import DomainState
from blixard.vm.layout import Layout

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
REPORT_SECONDS = 1.0
"""How long a guest that runs twice is left running for the sake of its report."""


class OldDiskLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself."""

    def __init__(
        self, ports: Ports, layout: Layout, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._layout = layout
        self._on_failure = on_failure
        self._follower: asyncio.Task[None] | None = None
        self._working: dict[str, asyncio.Task[None]] = {}
        self._found_running: set[str] = set()

    def start(self) -> None:
        """Begin; the backend must be open."""
        self._follower = spawn(self._follow(), name="old disks", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps; whoever comes after goes on."""
        tasks = [*filter(None, [self._follower]), *self._working.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().old_disks,)):
            for key in sorted(state().old_disks):
                if key not in self._working and self._due(key) is not None:
                    work = self._see_to(key)
                    self._working[key] = spawn(work, name=key, on_failure=self._on_failure)

    def _due(self, key: str) -> OldDiskRecord | None:
        """The old disk, if this node has something to do about it."""
        one = self._ports.state().old_disks.get(key)
        if one is None or one.node != self._ports.node:
            return None
        return one if one.awaited or one.deleting else None

    async def _see_to(self, key: str) -> None:
        failures = 0
        try:
            while (one := self._due(key)) is not None:
                try:
                    await (self._set_aside(one) if one.awaited else self._remove(one))
                except BlixardError as error:
                    _log.warning("old disks have to wait", vm=one.name, error=str(error))
                    await asyncio.sleep(RETRY_SECONDS[min(failures, len(RETRY_SECONDS) - 1)])
                    failures += 1
        finally:
            del self._working[key]
            self._found_running.discard(key)

    async def _set_aside(self, one: OldDiskRecord) -> None:
        """On the newest state alone: the VM may have come back since one that is older."""
        ports = self._ports
        await ports.read_index()
        if not self._is_awaited(one):
            return
        await self._end_guest(one)  # at once: a move that was under way may keep the lock long
        async with ports.hands.on(one.vm):
            await self._end_guest(one)
            work = partial(old_disks.set_aside, self._layout, one.id, one.vm, one.volumes)
            kept = await in_thread(work)
            await ports.backend.undefine(one.vm, str(ports.files(one.vm).directory))
        await self._report_split_brain(one.id)
        _log.info("old disks are set aside", vm=one.name, id=one.id, paths=kept.paths)
        await ports.propose(ReportOldDisk(id=one.id, paths=kept.paths, size_bytes=kept.size_bytes))

    def _is_awaited(self, one: OldDiskRecord) -> bool:
        now = self._due(one.id)
        return now is not None and now.awaited

    async def _end_guest(self, one: OldDiskRecord) -> None:
        self._ports.permits.withdraw(one.vm)
        seen = await self._ports.backend.observe(one.vm)
        if seen is not None and not is_off(seen):
            _log.error("a VM that was recovered elsewhere still ran here: it is ended", vm=one.name)
            if seen.state is DomainState.RUNNING:  # a paused guest has not diverged
                self._found_running.add(one.id)
                # First, because the running guest is the only evidence that outlasts a crash of
                # this daemon. If the report fails here, it is repeated once the guest is off.
                with suppress(TimeoutError, BlixardError):
                    async with asyncio.timeout(REPORT_SECONDS):
                        await self._report_split_brain(one.id)
            await self._ports.backend.destroy(one.vm)

    async def _report_split_brain(self, key: str) -> None:
        """Report a guest that was found running, unless the state has that already."""
        state = self._ports.state()
        old = state.old_disks.get(key)
        unreported = old is not None and old.split_brain_at_ms is UNSET
        if key in self._found_running and unreported and state.level >= INTEGRITY_LEVEL:
            await self._ports.propose(ReportSplitBrain(id=key))

    async def _remove(self, one: OldDiskRecord) -> None:
        await in_thread(partial(old_disks.remove, self._layout, one.id))
        await self._ports.propose(ReportOldDisk(id=one.id))
