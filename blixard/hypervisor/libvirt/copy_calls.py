"""Implements the libvirt backend's calls that copy or export a domain's disks."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.disks import bitmap_files
from blixard.hypervisor.disks.clone import check_clone_source
from blixard.hypervisor.disks.copy import copy_root_disk
from blixard.hypervisor.disks.flatten import flatten
from blixard.hypervisor.disks.overlay import inspect_overlay, read_header
from blixard.hypervisor.host.check import check_domain, check_uuid
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints.clones import DiskCloner
from blixard.hypervisor.libvirt.checkpoints.rbd_clones import RbdCloner
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import names
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat


@dataclass(frozen=True)
class CopyCalls:
    """Copies disks to a new domain or to an image file."""

    client: LibvirtClient
    clones: DiskCloner
    rbd_clones: RbdCloner
    networks: NetworkTable

    async def copy_disk(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        check_domain(domain, self.networks.names)
        if await self.rbd_clones.is_needed(domain, CloneSource(uuid=check_uuid(source))):
            await self._root_disk(source)  # refuses an active source
            return await self.rbd_clones.clone(domain, CloneSource(uuid=source), on_progress)
        return await self.client.serial.run(source, self._copy_disk(domain, source, on_progress))

    async def clone_disks(
        self, domain: Domain, clone_source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        check_domain(domain, self.networks.names)
        check_clone_source(clone_source)
        if await self.rbd_clones.is_needed(domain, clone_source):
            return await self.rbd_clones.clone(domain, clone_source, on_progress)
        return await self.clones.clone(domain, clone_source, on_progress)

    async def export_disk(
        self, uuid: str, fd: int, on_progress: ProgressCallback
    ) -> ImageFormat | None:
        check_uuid(uuid)
        complete = await self.client.serial.run(uuid, self._export_disk(uuid, fd, on_progress))
        return ImageFormat.QCOW2 if complete else None

    async def _copy_disk(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        path = await self._root_disk(source)
        if complete := await copy_root_disk(
            path, domain, inspect=inspect_overlay, on_progress=on_progress
        ):
            await bitmap_files.drop(Path(domain.overlay.path), bitmap_files.is_checkpoint_bitmap)
        return complete

    async def _export_disk(self, uuid: str, fd: int, on_progress: ProgressCallback) -> bool:
        path = await self._root_disk(uuid)
        if is_rbd(path):
            return await self.client.storage.rbd.export(str(path), fd, on_progress)
        header = await asyncio.to_thread(read_header, path)
        if header is None:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to export, {path}, is missing")
        return await flatten(path, header.size_bytes, fd, on_progress=on_progress, is_own_disk=True)

    async def _root_disk(self, uuid: str) -> Path:
        find = partial(names.disk_to_copy, uuid=uuid, owner=self.client.owner)
        return Path(await self.client.connection.call(f"inspect the disk of domain {uuid}", find))
