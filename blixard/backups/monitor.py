"""Checks that a node's backup stores can be read and have space, before a backup needs them."""

from __future__ import annotations

import asyncio

from blixard.backups.store_handle import node_prefix
from blixard.backups.stores import BackupStores
from blixard.model.errors import BlixardError
from blixard.model.requests.problem import StoreCondition

FIRST_CHECK_SECONDS = 60.0
CHECK_SECONDS = 300.0
RECHECK_SECONDS = 30.0
"""The interval while a store needs attention, so that its problem clears soon after the repair."""


class StoreMonitor:
    """`conditions` has the last result for each store, for callers that must not wait for one."""

    def __init__(self, stores: BackupStores, node: str) -> None:
        self._stores, self._node = stores, node
        self.conditions: dict[str, StoreCondition] = {}

    async def run(self, name: str) -> None:
        """Check one store until cancelled."""
        await asyncio.sleep(FIRST_CHECK_SECONDS)
        while True:
            found = self.conditions[name] = await self._check(name)
            await asyncio.sleep(RECHECK_SECONDS if found.error or found.is_low else CHECK_SECONDS)

    async def _check(self, name: str) -> StoreCondition:
        try:
            async with self._stores.open_store(name) as handle:
                free, size = await handle.run(lambda store: store.directory.path.space())
        except BlixardError as error:
            if self._stores.key_errors.get(name):  # which is a problem of its own
                return StoreCondition(name=name)
            message = error.message.removeprefix(node_prefix(self._node))
            return StoreCondition(name=name, error=message)
        return StoreCondition(name=name, free_bytes=free, size_bytes=size)
