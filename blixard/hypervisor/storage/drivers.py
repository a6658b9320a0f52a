"""Selects the storage driver of a disk, and copies disks between drivers."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.contract.checkpoints import DiskReader
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.contract.storage import NetworkStorageDriver, StorageDriver
from blixard.hypervisor.disks.clone import check_free_space
from blixard.hypervisor.disks.move import copy_idle_disk
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.layout import driver_of
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.storage.copying import base_bytes, copy_content
from blixard.hypervisor.storage.directory import DirectoryDriver
from blixard.hypervisor.storage.rbd import RbdDriver, VersionLookup
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolSpec
from blixard.model.pool_drivers import PoolDriver


class StorageDrivers:
    """The drivers of one backend. Implements `DriverTable`."""

    def __init__(
        self, libvirt_version: VersionLookup | None = None, directory: DirectoryDriver | None = None
    ) -> None:
        self.directory = directory or DirectoryDriver()
        self.rbd = RbdDriver(libvirt_version)
        self._network_drivers: dict[PoolDriver, NetworkStorageDriver] = {PoolDriver.RBD: self.rbd}
        self._drivers: dict[PoolDriver, StorageDriver] = {
            PoolDriver.DIRECTORY: self.directory,
            **self._network_drivers,
        }

    def driver(self, path: str) -> StorageDriver:
        """Return the driver that stores the disk at `path`. Raises like `driver_of`."""
        return self._drivers[driver_of(path)]

    def of_pool(self, spec: PoolSpec) -> StorageDriver:
        return self._drivers[spec.driver or PoolDriver.DIRECTORY]

    def of_network_pool(self, spec: PoolSpec) -> NetworkStorageDriver:
        return self._network_drivers[spec.driver or PoolDriver.DIRECTORY]

    async def create_root_disk(self, overlay: Overlay) -> bool:
        """Call `StorageDriver.create_root_disk` of the disk's driver."""
        return await self.driver(overlay.path).create_root_disk(overlay)

    async def write_copy(
        self, reader: DiskReader, path: str, base: Overlay | None, on_progress: ProgressCallback
    ) -> bool:
        """Create a disk with a reader's content. Return False if `on_progress` cancels.

        Unless the result is True, the caller removes the disk.
        """
        covered_bytes = await base_bytes(base)
        async with self.driver(path).open_writer(path, reader.size_bytes, base) as writer:
            return await copy_content(reader, writer, on_progress, base_bytes=covered_bytes)

    async def move_idle_disk(self, move: DiskMove, on_progress: ProgressCallback) -> bool:
        """Implement `PoolBackend.move_disk` for a disk that is not open."""
        if not (is_rbd(move.source) or is_rbd(move.target)):
            return await copy_idle_disk(move, on_progress)
        if not (move.may_start and await on_progress(0, 1)):
            return False
        await self.prepare_move(move)
        # In an RBD pool, the copy is not a clone, just like the result of a live move.
        base = None if is_rbd(move.target) else move.overlay
        async with self.driver(move.source).open_reader(move.source) as reader:
            return await self.write_copy(reader, move.target, base, on_progress)

    async def prepare_move(self, move: DiskMove) -> int:
        """Check a move from or to an RBD pool, and return the disk's size.

        Raises RESOURCE_EXHAUSTED if the target is a file that would fill its file system.
        """
        if (size_bytes := await self.driver(move.source).size(move.source)) is None:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {move.source} is missing")
        if not is_rbd(move.target):
            used_bytes = min(await self.rbd.used_bytes(move.source), size_bytes)
            needed_bytes = min(used_bytes + await base_bytes(move.overlay), size_bytes)
            directory = Path(move.target).parent
            with file_errors(f"preparing {directory}"):
                await in_thread(partial(make_directory, directory))
                await asyncio.to_thread(check_free_space, directory, needed_bytes, 0)
        return size_bytes
