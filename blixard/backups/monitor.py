"""Checks that a node's backup stores can be read and have space, before a backup needs them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.backups.catalog import start_second
from blixard.backups.manifest import read_label
from blixard.backups.store_handle import OpenStore, node_prefix
from blixard.backups.stores import BackupStores
from blixard.model.errors import BlixardError
from blixard.model.requests.problem import StoreCondition
from blixard.model.vm_backup import backup_id

FIRST_CHECK_SECONDS = 60.0
CHECK_SECONDS = 300.0
RECHECK_SECONDS = 30.0
"""The interval while a store needs attention, so that its problem clears soon after the repair."""
FUTURE_MS = 86_400_000
"""The minimum lead of a reported backup date. The clock reaches a nearer date within a day."""


class StoreMonitor:
    """`conditions` has the last result for each store, for callers that must not wait for one."""

    def __init__(self, stores: BackupStores, node: str, now_ms: Callable[[], int]) -> None:
        self._stores, self._node, self._now_ms = stores, node, now_ms
        self.conditions: dict[str, StoreCondition] = {}

    async def run(self, name: str) -> None:
        """Check one store until cancelled."""
        await asyncio.sleep(FIRST_CHECK_SECONDS)
        while True:
            found = self.conditions[name] = await self._check(name)
            needs_attention = (
                found.error or found.is_low or found.future_backups or found.newer_incarnation
            )
            await asyncio.sleep(RECHECK_SECONDS if needs_attention else CHECK_SECONDS)

    async def _check(self, name: str) -> StoreCondition:
        try:
            async with self._stores.open_store(name) as handle:
                return await handle.run(self._read_condition)
        except BlixardError as error:
            if self._stores.key_errors.get(name):  # which is a problem of its own
                return StoreCondition(name=name)
            message = error.message.removeprefix(node_prefix(self._node))
            return StoreCondition(name=name, error=message)

    def _read_condition(self, store: OpenStore) -> StoreCondition:
        free, size = store.directory.path.space()
        limit = start_second(backup_id(self._now_ms() + FUTURE_MS, ""))
        names = store.directory.manifest_names()
        future = [name for name in names if start_second(name) > limit and read_label(name)]
        return StoreCondition(
            name=store.name,
            free_bytes=free,
            size_bytes=size,
            future_backups=len(future),
            newer_incarnation=store.newer_incarnation,
        )
