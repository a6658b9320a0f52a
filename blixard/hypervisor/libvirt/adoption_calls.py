"""Implements the libvirt backend's calls for adopting domains that Blixard does not manage."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.foreign_vms.machine import Machine
from blixard.hypervisor.contract.adoption import OrphanPredicate, never_orphaned
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.disks.flatten import flatten
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import foreign, tpm_state
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat


@dataclass(frozen=True)
class AdoptionCalls:
    """Lists, exports and discards the domains that this backend does not manage."""

    client: LibvirtClient

    async def list_foreign(
        self, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, ...]:
        query = partial(foreign.list_foreign, owner=self.client.owner, is_orphaned=is_orphaned)
        return await self.client.guest_pool.call("list foreign domains", query)

    async def describe_foreign(
        self, name: str, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, Machine]:
        query = partial(
            foreign.describe, name=name, owner=self.client.owner, is_orphaned=is_orphaned
        )
        return await self.client.guest_pool.call(f"inspect domain {name}", query)

    async def read_tpm_state(self, uuid: str) -> bytes:
        file = tpm_state.state_path(check_uuid(uuid), self.client.tpm_state_directory)
        return await asyncio.to_thread(nvram_tpm.read, file)

    async def has_tpm_state(self, uuid: str) -> bool:
        file = tpm_state.state_path(check_uuid(uuid), self.client.tpm_state_directory)
        return await asyncio.to_thread(file.exists)

    async def write_tpm_state(self, uuid: str, state: bytes) -> None:
        directory = self.client.tpm_state_directory
        await asyncio.to_thread(tpm_state.install, check_uuid(uuid), state, directory)

    async def export_foreign(
        self,
        name: str,
        fd: int,
        on_progress: ProgressCallback,
        is_orphaned: OrphanPredicate = never_orphaned,
        *,
        disk: int = 0,
    ) -> ImageFormat | None:
        _, machine = await self.describe_foreign(name, is_orphaned)
        if disk >= len(machine.disks):
            raise BlixardError(
                Code.CONFLICT,
                f"a disk was removed from domain {name} while the domain was being read",
            )
        disk_file = machine.disks[disk]
        path = Path(disk_file.file)
        before = await asyncio.to_thread(path.stat)
        complete = await flatten(
            path, disk_file.size_bytes, fd, on_progress=on_progress, format_=disk_file.format
        )
        if complete:
            await asyncio.to_thread(foreign.check_unchanged, path, before)
        return ImageFormat.QCOW2 if complete else None
