"""Implements blixard.hypervisor.contract.checkpoints for the libvirt backend."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import DiskWriter, Reading, StoredDisk
from blixard.hypervisor.disks.check import find_damage
from blixard.hypervisor.disks.checkpoint_names import check_chain
from blixard.hypervisor.disks.flatten import flatten_into
from blixard.hypervisor.host.check import check_path, check_size, check_uuid
from blixard.hypervisor.libvirt.checkpoints import qemu_nbd, stored_disk
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings


class CheckpointCalls:
    """Takes checkpoints of domains, and reads, writes and checks disk files."""

    def __init__(self, readings: Readings) -> None:
        self._readings = readings

    def checkpoint(
        self, uuid: str, *, chain: str, since: str = "", quiesce: bool = True
    ) -> AbstractAsyncContextManager[Reading]:
        return self._readings.checkpoint(check_uuid(uuid), check_chain(chain), since, quiesce)

    async def chains(self, uuid: str) -> frozenset[str]:
        return await self._readings.chains(check_uuid(uuid))

    async def end_chain(self, uuid: str, chain: str) -> None:
        await self._readings.end_chain(check_uuid(uuid), check_chain(chain))

    async def volume_from_image(self, overlay: Overlay) -> None:
        path, image = Path(check_path("path", overlay.path)), Path(overlay.base_path)
        await flatten_into(path, image, overlay.base_format, overlay.size_bytes)

    @asynccontextmanager
    async def write_disk(
        self, path: str, size_bytes: int, *, base: Overlay | None = None
    ) -> AsyncIterator[DiskWriter]:
        file = Path(check_path("path", path))
        check_size("size_bytes", size_bytes)
        await self._readings.before_writing(path)
        async with qemu_nbd.written(file, size_bytes, base) as writer:
            yield writer

    def read_disk(self, path: str) -> AbstractAsyncContextManager[StoredDisk]:
        return stored_disk.opened(Path(check_path("path", path)))

    async def check_disk(self, path: str, *, uuid: str = "", base_path: str = "") -> str:
        file = Path(check_path("path", path))
        if uuid:
            return await self._readings.check_disk(check_uuid(uuid), file, base_path)
        return await find_damage(file, base_path=base_path)
