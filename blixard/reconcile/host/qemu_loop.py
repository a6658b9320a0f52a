"""Follows upgrades of the host's QEMU, which do not reach the guests that are already running."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from blixard.hypervisor.contract.backend import Backend
from blixard.model.errors import BlixardError

INTERVAL_SECONDS = 10.0


class QemuLoop:
    """Finds the guests in an outdated QEMU.

    :param on_outdated: receives the major QEMU version of each such guest, by UUID.
    :param on_upgrade: called after the host's facts may have changed, until a call succeeds.
    """

    def __init__(
        self,
        backend: Backend,
        *,
        on_outdated: Callable[[dict[str, int]], None],
        on_upgrade: Callable[[], Awaitable[None]],
    ) -> None:
        self._backend = backend
        self._on_outdated = on_outdated
        self._on_upgrade = on_upgrade
        self._installation: int | None = None
        self._versions: dict[tuple[str, int], int] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            with suppress(BlixardError):  # The health loop reports an unavailable hypervisor.
                await self._check()
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _check(self) -> None:
        installation, outdated = await self._backend.survey_qemu()
        self._versions = {
            (uuid, pid): self._versions.get((uuid, pid)) or await self._query_version(uuid)
            for uuid, pid in outdated.items()
        }
        self._on_outdated({uuid: major for (uuid, _), major in self._versions.items()})
        if self._installation not in (None, installation):
            await self._on_upgrade()
        self._installation = installation

    async def _query_version(self, uuid: str) -> int:
        try:
            return await self._backend.guest_qemu_version(uuid) or 0
        except BlixardError:  # the process hangs, or Blixard does not manage the guest
            return 0
