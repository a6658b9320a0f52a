"""Implements blixard.hypervisor.contract.checkpoints for the libvirt backend."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import (
    CheckpointExport,
    DiskWriter,
    StoredDisk,
    UnchangedDisks,
)
from blixard.hypervisor.disks import bitmap_files, changes, snapshot_ids, stored_disk
from blixard.hypervisor.disks.check import find_damage
from blixard.hypervisor.disks.checkpoint_names import check_chain
from blixard.hypervisor.disks.flatten import flatten_into
from blixard.hypervisor.host.check import check_disk_path, check_path, check_size, check_uuid
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.storage.drivers import StorageDrivers


class CheckpointCalls:
    """Takes checkpoints of domains, and reads, writes and checks disk files."""

    def __init__(self, exports: CheckpointExports, storage: StorageDrivers) -> None:
        self._exports = exports
        self._storage = storage

    def checkpoint(
        self, uuid: str, *, chain: str, since: str = "", quiesce: bool = True
    ) -> AbstractAsyncContextManager[CheckpointExport]:
        return self._exports.checkpoint(check_uuid(uuid), check_chain(chain), since, quiesce)

    async def find_unchanged(self, uuid: str, since: str) -> UnchangedDisks | None:
        return await self._exports.find_unchanged(check_uuid(uuid), since)

    async def begin_chain(self, uuid: str, paths: Sequence[str], checkpoint: str) -> None:
        for path in paths:
            file = Path(check_path("path", path))
            await bitmap_files.drop(file, bitmap_files.is_checkpoint_bitmap)
            await bitmap_files.add(file, checkpoint)

    async def clear_history(self, paths: Sequence[str]) -> None:
        for path in paths:
            file = Path(check_path("path", path))
            await bitmap_files.drop(file, bitmap_files.is_checkpoint_bitmap)
            for name in await asyncio.to_thread(snapshot_ids.list_names, file):
                await changes.delete_snapshot(file, name)

    async def chains(self, uuid: str) -> frozenset[str]:
        return await self._exports.chains(check_uuid(uuid))

    async def delete_chain(self, uuid: str, chain: str) -> None:
        await self._exports.delete_chain(check_uuid(uuid), check_chain(chain))

    async def create_volume_from_image(self, overlay: Overlay) -> None:
        path, image = check_disk_path("path", overlay.path), Path(overlay.base_path)
        if is_rbd(path):
            await self._storage.rbd.create_volume_from_image(overlay)
        else:
            await flatten_into(Path(path), image, overlay.base_format, overlay.size_bytes)

    @asynccontextmanager
    async def write_disk(
        self, path: str, size_bytes: int, *, base: Overlay | None = None
    ) -> AsyncIterator[DiskWriter]:
        driver = self._storage.driver(check_disk_path("path", path))
        check_size("size_bytes", size_bytes)
        await self._exports.before_writing(path)
        async with driver.open_writer(path, size_bytes, base) as writer:
            yield writer

    def read_disk(self, path: str) -> AbstractAsyncContextManager[StoredDisk]:
        return stored_disk.open_disk(Path(check_path("path", path)))

    async def check_disk(self, path: str, *, uuid: str = "", base_path: str = "") -> str:
        if is_rbd(path):
            return ""  # A raw image has no structure to check.
        file = Path(check_path("path", path))
        if uuid:
            return await self._exports.check_disk(check_uuid(uuid), file, base_path)
        return await find_damage(file, base_path=base_path)
