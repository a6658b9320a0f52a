"""Implements disk resizing and volume management for the libvirt backend."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.hypervisor.disks import volume_files
from blixard.hypervisor.disks.overlay import grow_overlay
from blixard.hypervisor.host.check import check_disk_path, check_size, check_uuid
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints import saved_memory
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.model.errors import BlixardError, Code


@dataclass(frozen=True)
class DiskCalls:
    """Grows root disks, and creates, grows and removes volumes."""

    client: LibvirtClient
    exports: CheckpointExports

    async def grow_disk(self, uuid: str, size_bytes: int) -> None:
        check_uuid(uuid)
        check_size("size_bytes", size_bytes)
        await self.client.serial.run(uuid, self._grow_disk(uuid, size_bytes))

    async def create_volume(self, path: str, size_bytes: int) -> None:
        check_size("size_bytes", size_bytes)
        driver = self.client.storage.driver(check_disk_path("path", path))
        await run_uninterrupted(driver.create_volume(path, size_bytes))

    async def volume_bytes(self, path: str) -> int | None:
        if is_rbd(check_disk_path("path", path)):
            return await self.client.storage.rbd.size(path)
        return await asyncio.to_thread(volume_files.volume_size, Path(path))

    async def grow_volume(self, path: str, size_bytes: int, uuid: str = "") -> None:
        check_size("size_bytes", size_bytes)
        grow = self._grow_image if is_rbd(check_disk_path("path", path)) else self._grow_volume
        if uuid:
            await self.client.serial.run(check_uuid(uuid), grow(Path(path), size_bytes, uuid))
        else:
            await run_uninterrupted(grow(Path(path), size_bytes, uuid))

    async def remove_volume(self, path: str) -> None:
        await self.exports.before_writing(path)
        await self.client.storage.driver(check_disk_path("path", path)).remove_volume(path)

    async def _grow_disk(self, uuid: str, size_bytes: int) -> None:
        grow = partial(domains.grow_disk, uuid=uuid, owner=self.client.owner, size_bytes=size_bytes)
        operation = f"grow the disk of domain {uuid}"
        find_path = partial(domains.root_disk_path, uuid=uuid, owner=self.client.owner)
        if is_rbd(path := await self.client.guest_pool.call(operation, find_path)):
            await self._grow_image(Path(path), size_bytes, uuid)
            return
        is_smaller = partial(
            domains.is_disk_smaller, uuid=uuid, owner=self.client.owner, size_bytes=size_bytes
        )
        if not await self.client.guest_pool.call(operation, is_smaller):
            return
        await self.exports.before_disk_change(uuid, "a disk is being resized")
        await saved_memory.erase(self.client.guest_pool, uuid, self.client.owner)
        if path := await self.client.guest_pool.call(operation, grow):
            await grow_overlay(Path(path), size_bytes)

    async def _grow_volume(self, path: Path, size_bytes: int, uuid: str) -> None:
        if await asyncio.to_thread(volume_files.require_size, path) >= size_bytes:
            return
        if uuid:
            try:
                await self.exports.before_disk_change(uuid, "a disk is being resized")
                await saved_memory.erase(self.client.guest_pool, uuid, self.client.owner, str(path))
            except BlixardError as error:
                if error.code is not Code.NOT_FOUND:
                    raise
            grow = partial(
                domains.grow_volume,
                uuid=uuid,
                owner=self.client.owner,
                path=str(path),
                size_bytes=size_bytes,
            )
            if await self.client.guest_pool.call(f"grow the volume {path}", grow):
                return
        await self.exports.before_writing(str(path))
        await self.client.storage.directory.grow(str(path), size_bytes)

    async def _grow_image(self, image: Path, size_bytes: int, uuid: str) -> None:
        """Grow an RBD disk. If a guest is using the disk, QEMU grows it and tells the guest."""
        path, driver = str(image), self.client.storage.rbd
        if uuid and (await driver.size(path) or size_bytes) < size_bytes:
            await self.exports.end_readers(uuid, "a disk is being resized")
            grow = partial(
                domains.grow_volume,
                uuid=uuid,
                owner=self.client.owner,
                path=path,
                size_bytes=size_bytes,
            )
            await self.client.guest_pool.call(f"grow the disk {path}", grow)
        await driver.grow(path, size_bytes)
