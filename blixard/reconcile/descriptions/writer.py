"""Writes a description when its content has changed, unless the stored description is newer.

Workers call the writer before they act on a record. `loop` covers the changes that need no action.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from operator import is_
from weakref import WeakValueDictionary

from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError
from blixard.model.replicated.descriptions import (
    NODE_DATA,
    DataRef,
    Description,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeRecord
from blixard.reconcile.descriptions.store import DescriptionStore
from blixard.reconcile.pools.access import PoolAccess
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState
from blixard.state.descriptions import content, history
from blixard.state.pools.disks import is_shared

POOL_WAIT_SECONDS = 5.0
"""How long a step waits for a description in a pool. A full Ceph pool blocks every write."""


class Descriptions:
    """The descriptions of one node's data. Methods raise BlixardError if the storage fails.

    `position` returns the log position of the current state. `on_pending` is called with data whose
    description needs another `update`.
    """

    def __init__(
        self,
        node: str,
        state: Callable[[], ClusterState],
        position: Callable[[], DataVersion],
        pools: PoolAccess,
        secrets: SecretBox,
    ) -> None:
        self.store = DescriptionStore(pools, secrets)
        self.position = position
        self.on_pending: Callable[[DataRef, str], None] = lambda ref, volume_name: None
        self._node = node
        self._state = state
        self._stored: dict[DataRef, Description] = {}
        self._shared_tables: tuple[object, ...] = ()
        self._locks: WeakValueDictionary[DataRef, asyncio.Lock] = WeakValueDictionary()

    def is_newer(self, description: Description) -> bool:
        """Return whether a description may record changes that the current state does not know."""
        return history.is_newer(self._state(), description, self.position())

    async def before_vm_change(self, vm: VmRecord) -> None:
        """Call `before_change` for all of a VM's data."""
        for ref in (NODE_DATA, *content.vm_refs(vm)):
            await self.before_change(ref)
        for volume in content.volumes_of(self._state(), vm):
            await self.before_volume_change(volume)

    async def before_volume_change(self, volume: VolumeRecord) -> None:
        """Call `before_change` for a volume."""
        for ref in content.volume_refs(volume):
            await self.before_change(ref, volume.name)

    async def before_change(self, ref: DataRef, volume_name: str = "") -> None:
        """Describe data that the caller is about to change. The loop repeats a failed write.

        Raises only if an outdated description of guest data stays in the data directory. A missing
        description misleads nobody, and a full pool must not prevent a failover.
        """
        if self.is_current(ref, volume_name) or self._suffices(
            self._stored.get(ref), ref, volume_name
        ):
            return
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(POOL_WAIT_SECONDS if ref.pool else None):
                    await self.update(ref, volume_name)
        except BlixardError:
            stored = None if ref.pool or ref == NODE_DATA else await self.store.read(ref)
            if stored is not None and not self._suffices(stored, ref, volume_name):
                raise
        finally:
            self.on_pending(ref, volume_name)

    def is_current(self, ref: DataRef, volume_name: str = "") -> bool:
        """Return whether `update` is known to have nothing to do. No IO."""
        state, stored = self._state(), self._stored.get(ref)
        if stored is None or self.is_newer(stored):
            return False
        tables = content.shared_tables(state) if ref == NODE_DATA else ()
        if self._shared_tables and tables and all(map(is_, tables, self._shared_tables)):
            return True
        wanted = self._wanted(ref, volume_name)
        is_current = wanted is not None and content.has_same_content(stored, wanted)
        if tables:
            self._shared_tables = tables if is_current else ()
        return is_current

    async def update(self, ref: DataRef, volume_name: str = "") -> bool:
        """Write or remove a description. Return False if the stored description has to stay."""
        async with self._lock(ref):
            if self.is_current(ref, volume_name):
                return True
            # The entry stays absent after a failure, because the write may have taken effect.
            stored = self._stored.pop(ref, None)
            if ref.pool and ref.pool not in self._state().pools:
                return True
            if stored is None or is_shared(self._state(), ref.pool):
                stored = await self.store.read(ref)
            is_newer = stored is not None and self.is_newer(stored)
            if is_newer and (self._state().restore_pause or await self.store.has_data(ref)):
                return False
            if (wanted := self._wanted(ref, volume_name)) is None:
                return stored is None or await self._remove_if_unused(ref, stored)
            if stored is None or is_newer or not content.has_same_content(stored, wanted):
                await self.store.write(ref, stored := wanted)
            self._stored[ref] = stored
            return True

    async def _remove_if_unused(self, ref: DataRef, stored: Description) -> bool:
        if stored.node != self._node and is_shared(self._state(), ref.pool):
            return True  # The disk's new node has taken over.
        if await self.store.has_data(ref):
            return False
        await self.store.write(ref, None)
        return True

    def _suffices(self, stored: Description | None, ref: DataRef, volume_name: str) -> bool:
        wanted = self._wanted(ref, volume_name)
        return bool(stored and wanted and content.has_same_records(stored, wanted))

    def _wanted(self, ref: DataRef, volume_name: str) -> Description | None:
        return content.describe(self._state(), self._node, self.position(), ref, volume_name)

    def _lock(self, ref: DataRef) -> asyncio.Lock:
        return self._locks.setdefault(ref, asyncio.Lock())
