"""Reads, writes and lists descriptions in a node's data directory and in its pools.

The catch-up turns descriptions into records, and others may be able to write to a pool. In a pool,
a description therefore begins with a line that has its signature.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host import capture_markers, description_files
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pool import PoolRecord
from blixard.model.replicated.descriptions import (
    DataKind,
    DataRef,
    Description,
    FoundData,
    decode,
    encode,
    local_name,
)
from blixard.model.replicated.rollbacks import Marker
from blixard.reconcile.pools.access import PoolAccess
from blixard.security.secretbox import SecretBox
from blixard.state.feature_levels import upgrade_is_finished

T = TypeVar("T")


class DescriptionStore:
    """Has no state of its own. Methods raise BlixardError, and give up on a pool that hangs."""

    def __init__(self, pools: PoolAccess, secrets: SecretBox) -> None:
        self._secrets = secrets
        self._pools = pools

    async def read(self, ref: DataRef) -> Description | None:
        """Return a description; None if it is missing or damaged. The data need not exist."""
        if ref.pool:
            return await self._read_in_pool(await self._available_pool(ref.pool), ref)
        data = self._pools.paths.data
        with file_errors("reading a description"):
            return decode(
                await in_thread(partial(description_files.load, data, self._local_name(ref)))
            )

    async def write(self, ref: DataRef, description: Description | None) -> None:
        """Replace a description whatever its version is. None removes the description."""
        paths, content = self._pools.paths, encode(description) if description else b""
        if ref.pool:
            pool = await self._available_pool(ref.pool)
            driver, run = self._pools.drivers.of_pool(pool.spec), partial(self._run, pool, ref)
            content = content and b"\n".join((self._signature(pool, ref, content), content))
            await driver.save_description(pool, paths.node, ref.name, content, run)
        else:
            with file_errors("writing a description"):
                await in_thread(
                    partial(description_files.save, paths.data, self._local_name(ref), content)
                )

    async def has_data(self, ref: DataRef) -> bool:
        """Return whether the data itself exists."""
        paths = self._pools.paths
        if not ref.pool:
            with file_errors("looking for described data"):
                return await in_thread(partial(description_files.find, paths.data, ref)) is not None
        pool, layout = await self._available_pool(ref.pool), paths.disk_layout(ref.pool)
        path = layout.volume(ref.key) if ref.kind is DataKind.VOLUME else layout.root_disk(ref.key)
        if pool.spec.capabilities.files:
            return await self._run(pool, ref, path.exists)
        return await self._pools.drivers.of_pool(pool.spec).exists(str(path))

    async def read_marker(self, ref: DataRef) -> Marker | None:
        """Call `capture_markers.load` for a disk that is a file. None if the disk is missing."""
        layout, disk = self._marked_file(ref)
        migrates = upgrade_is_finished(self._pools.paths.state)

        def read() -> Marker | None:
            if not disk.exists():
                return None
            if migrates:
                capture_markers.migrate(layout, ref.name)
            return capture_markers.load(layout, ref.name)

        return await self._in_storage(ref, read, "reading a capture marker")

    async def lacks_marker(self, ref: DataRef) -> bool:
        """Return whether a disk that is a file exists, and its marker is missing or damaged."""
        layout, disk = self._marked_file(ref)

        def read() -> bool:
            return disk.exists() and capture_markers.load(layout, ref.name) is None

        return await self._in_storage(ref, read, "reading a capture marker")

    async def advance_marker(self, ref: DataRef, marker: Marker) -> bool:
        """Call `capture_markers.advance` for a disk that is a file. False if it is missing."""
        layout, disk = self._marked_file(ref)
        may_downgrade = not upgrade_is_finished(self._pools.paths.state)

        def write() -> bool:
            if exists := disk.exists():
                capture_markers.advance(layout, ref.name, marker, in_former_place=may_downgrade)
            return exists

        return await self._in_storage(ref, write, "writing a capture marker")

    def _marked_file(self, ref: DataRef) -> tuple[Layout, Path]:
        layout = self._pools.paths.layout(ref.pool)
        is_volume = ref.kind is DataKind.VOLUME
        return layout, layout.volume(ref.key) if is_volume else layout.root_disk(ref.key)

    async def _in_storage(self, ref: DataRef, work: Callable[[], T], action: str) -> T:
        if ref.pool:
            return await self._run(await self._available_pool(ref.pool), ref, work)
        with file_errors(action):
            return await in_thread(work)

    async def list_described(self) -> list[DataRef]:
        """Return the data that has a description in the data directory."""
        with file_errors("listing the descriptions"):
            return await in_thread(
                partial(description_files.list_described, self._pools.paths.data)
            )

    async def scan(self, pool: str = "") -> list[FoundData]:
        """List the described and undescribed data in a pool, or in the data directory.

        A shared pool has the data of all nodes.
        """
        if pool:
            return await self._scan_pool(await self._available_pool(pool))
        with file_errors("listing the data directory"):
            found = await in_thread(partial(description_files.find_all, self._pools.paths.data))
        return [replace(data, description=await self.read(data.ref)) for data in found]

    def _local_name(self, ref: DataRef) -> str:
        return local_name(ref, self._pools.paths.state.cluster_id)

    async def _scan_pool(self, pool: PoolRecord) -> list[FoundData]:
        found = []
        for disk in await self._pools.list_disks(pool):
            kind = DataKind.VOLUME if disk.is_volume else DataKind.VM
            ref = DataRef(kind, disk.uuid, pool.spec.name)
            found.append(FoundData(ref, disk.path, description=await self._read_in_pool(pool, ref)))
        return found

    async def _read_in_pool(self, pool: PoolRecord, ref: DataRef) -> Description | None:
        driver, run = self._pools.drivers.of_pool(pool.spec), partial(self._run, pool, ref)
        stored = await driver.load_description(pool, self._pools.paths.node, ref.name, run)
        signature, _, content = stored.partition(b"\n")
        is_authentic = hmac.compare_digest(signature, self._signature(pool, ref, content))
        return decode(content) if is_authentic else None

    def _signature(self, pool: PoolRecord, ref: DataRef, content: bytes) -> bytes:
        return self._secrets.sign_description(f"{pool.id}/{ref.name}", content)

    async def _available_pool(self, name: str) -> PoolRecord:
        pool = self._pools.paths.state.pools.get(name)
        if (reason := await self._pools.blocker([name])) or pool is None:
            raise BlixardError(Code.UNAVAILABLE, reason, reason=Reason.POOL_UNAVAILABLE)
        return pool

    async def _run(self, pool: PoolRecord, ref: DataRef, work: Callable[[], T]) -> T:
        """Run `work` after earlier calls for this data, so that a hung write cannot win later."""
        results: list[T] = []
        while not results:
            await self._pools.examine(pool, ref.name, lambda: results.append(work()))
        return results[0]
