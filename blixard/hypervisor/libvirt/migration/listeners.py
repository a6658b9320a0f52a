"""Tracks the sockets and file receivers that are waiting for incoming migrations."""

from __future__ import annotations

import asyncio

from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.libvirt.migration.offline_transfer import OfflineReceiver


class MigrationListeners:
    """Owns the listeners of incoming migrations. All attributes are keyed by domain UUID.

    `offline` receives the files of an offline migration. `live` receives the files that a live
    migration omits: read-only volumes, snapshots and the console log.
    """

    def __init__(self) -> None:
        self.sockets: dict[str, MigrationSockets] = {}
        self.offline: dict[str, OfflineReceiver] = {}
        self.live: dict[str, OfflineReceiver] = {}

    def on_run(self, uuid: str) -> None:
        """Stop listening for a guest that has arrived and is running."""
        if (sockets := self.sockets.pop(uuid, None)) is not None:
            migration_sockets.remove(sockets)  # does not block, because the sockets are on a tmpfs
        if (receiver := self.live.pop(uuid, None)) is not None:
            receiver.end()

    async def close(self, uuid: str) -> None:
        """Stop receiving for the domain and remove its migration sockets."""
        for receivers in (self.offline, self.live):
            if (receiver := receivers.pop(uuid, None)) is not None:
                await receiver.close()
        if (sockets := self.sockets.pop(uuid, None)) is not None:
            await asyncio.to_thread(migration_sockets.remove, sockets)

    async def close_all(self) -> None:
        """Stop receiving for all domains."""
        for uuid in tuple(self.sockets):
            await self.close(uuid)
