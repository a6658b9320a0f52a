"""Implements blixard.hypervisor.contract.adoption for the libvirt backend."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.foreign_vms.machine import Machine
from blixard.hypervisor.contract.adoption import Left, nothing_left
from blixard.hypervisor.contract.backend import (
    Proceed,
)
from blixard.hypervisor.disks.flatten import flatten
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import (
    check_uuid,
)
from blixard.hypervisor.host.domain_dir import remove_storage
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import foreign, tpm_state
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat


@dataclass(frozen=True)
class AdoptionCalls:
    """Lists, exports and discards the domains that this backend does not manage."""

    client: LibvirtClient

    async def foreign(self, left: Left = nothing_left) -> tuple[ForeignDomain, ...]:
        query = partial(foreign.foreign, owner=self.client.owner, left=left)
        return await self.client.guests.call("list foreign domains", query)

    async def describe(self, name: str, left: Left = nothing_left) -> tuple[ForeignDomain, Machine]:
        query = partial(foreign.describe, name=name, owner=self.client.owner, left=left)
        return await self.client.guests.call(f"inspect domain {name}", query)

    async def tpm_of(self, uuid: str) -> bytes:
        file = tpm_state.file_of(check_uuid(uuid), self.client.tpm_states)
        return await asyncio.to_thread(nvram_tpm.read, file)

    async def export_foreign(
        self, name: str, fd: int, proceed: Proceed, left: Left = nothing_left, *, disk: int = 0
    ) -> ImageFormat | None:
        _, machine = await self.describe(name, left)
        if disk >= len(machine.disks):
            raise BlixardError(
                Code.CONFLICT,
                f"a disk was removed from domain {name} while the domain was being read",
            )
        part = machine.disks[disk]
        path = Path(part.file)
        before = await asyncio.to_thread(path.stat)
        complete = await flatten(path, part.size_bytes, fd, proceed=proceed, format_=part.format)
        if complete:
            await asyncio.to_thread(foreign.unchanged_since, path, before)
        return ImageFormat.QCOW2 if complete else None

    async def discard_foreign(self, name: str, left: Left) -> None:
        remove = partial(foreign.discard, name=name, owner=self.client.owner, left=left)
        directory = await self.client.guests.call(f"remove domain {name}", remove)
        await asyncio.to_thread(tpm_state.remove, Path(directory).name, self.client.tpm_states)
        await remove_storage(directory)
