"""Watches the host's bonds and RAID arrays, for which the hourly run of doctor is too slow."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host.redundancy import failed_redundancy_checks
from blixard.model.requests.problem import FailedCheck

CHECK_SECONDS = 10.0


class RedundancyLoop:
    """Needs no quorum. `failed` has the latest findings."""

    def __init__(self, ignored: Collection[str]) -> None:
        self._ignored = ignored
        self.failed: tuple[FailedCheck, ...] = ()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            found = await in_thread(failed_redundancy_checks)
            self.failed = tuple(check for check in found if check.name not in self._ignored)
            await asyncio.sleep(CHECK_SECONDS)
