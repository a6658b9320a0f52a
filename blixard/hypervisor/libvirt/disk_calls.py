"""Implements disk resizing and volume management for the libvirt backend."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.hypervisor.disks import bitmap_files, volume_files
from blixard.hypervisor.disks.overlay import grow_overlay
from blixard.hypervisor.host.check import check_path, check_size, check_uuid
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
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
        file = Path(check_path("path", path))
        await run_uninterrupted(volume_files.create_volume(file, size_bytes))

    async def volume_bytes(self, path: str) -> int | None:
        return await asyncio.to_thread(volume_files.volume_size, Path(check_path("path", path)))

    async def grow_volume(self, path: str, size_bytes: int, uuid: str = "") -> None:
        check_size("size_bytes", size_bytes)
        file = Path(check_path("path", path))
        if uuid:
            await self.client.serial.run(
                check_uuid(uuid), self._grow_volume(file, size_bytes, uuid)
            )
        else:
            await run_uninterrupted(self._grow_volume(file, size_bytes, uuid))

    async def remove_volume(self, path: str) -> None:
        await self.exports.before_writing(path)
        await asyncio.to_thread(volume_files.remove_volume, Path(check_path("path", path)))

    async def _grow_disk(self, uuid: str, size_bytes: int) -> None:
        grow = partial(domains.grow_disk, uuid=uuid, owner=self.client.owner, size_bytes=size_bytes)
        operation = f"grow the disk of domain {uuid}"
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
        await bitmap_files.drop(path, bitmap_files.is_inconsistent)
        await grow_overlay(path, size_bytes)
