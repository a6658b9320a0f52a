"""Implements volumes and the growing, copying and exporting of disks in the fake backend."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec

from blixard.foreign_vms.machine import Card, Machine, Part
from blixard.hypervisor.contract.adoption import Left, adoptable, nothing_left
from blixard.hypervisor.contract.backend import ON, Domain, Proceed
from blixard.hypervisor.disks.copy import IS_ON, copy_root_disk, not_to_copy
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import is_placeholder, write_all, write_placeholder
from blixard.hypervisor.fake.store import Record
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import check_domain, check_path, check_size, check_uuid
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat


def _left_over(record: Record) -> ForeignDomain:
    domain = record.domain
    return ForeignDomain(
        name=domain.name,
        uuid=domain.uuid,
        vcpus=domain.vcpus,
        memory_mib=domain.memory_mib,
        macs=tuple(nic.mac for nic in domain.nics),
        disk_path=domain.overlay.path,
        disk_paths=(domain.overlay.path,),
        problem="it is running: shut it down first" if record.state in ON else "",
        left_over=True,
    )


class FakeDisks(FakeDomains):
    """The root disk, volume and foreign domain methods of `FakeBackend`."""

    async def grow_disk(self, uuid: str, size_bytes: int) -> None:
        check_size("size_bytes", size_bytes)
        self._enter("grow_disk", check_uuid(uuid))
        await self._serial.run(uuid, self._grow_disk(uuid, size_bytes))

    async def create_volume(self, path: str, size_bytes: int) -> None:
        check_size("size_bytes", size_bytes)
        self._enter("create_volume")
        file = Path(check_path("path", path))
        await asyncio.to_thread(fake_volumes.create_volume, file, size_bytes)

    async def volume_bytes(self, path: str) -> int | None:
        self._enter("volume_bytes")
        return await asyncio.to_thread(fake_volumes.volume_size, Path(check_path("path", path)))

    async def grow_volume(self, path: str, size_bytes: int, uuid: str = "") -> None:
        check_size("size_bytes", size_bytes)
        self._enter("grow_volume", uuid)
        file = Path(check_path("path", path))
        if uuid and await asyncio.to_thread(fake_volumes.usable_size, file) < size_bytes:
            await self.turns.end(uuid, "a disk is being resized")
        await asyncio.to_thread(fake_volumes.grow_volume, file, size_bytes)

    async def remove_volume(self, path: str) -> None:
        self._enter("remove_volume")
        await asyncio.to_thread(remove_volume, Path(check_path("path", path)))

    async def copy_disk(self, domain: Domain, source: str, proceed: Proceed) -> bool:
        check_domain(domain, self._networks.names)
        self._enter("copy_disk", check_uuid(source))
        return await self._serial.run(source, self._copy_disk(domain, source, proceed))

    async def export_disk(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None:
        self._enter("export_disk", check_uuid(uuid))
        return await self._serial.run(uuid, self._export_disk(uuid, fd, proceed))

    async def foreign(self, left: Left = nothing_left) -> tuple[ForeignDomain, ...]:
        self._enter("foreign")
        found = [*self.foreigners, *map(_left_over, self._left(left))]
        return tuple(sorted(found, key=lambda domain: domain.name))

    def _left(self, left: Left) -> list[Record]:
        records = self._records.values()
        return [record for record in records if left(record.domain.uuid, record.domain.directory)]

    async def describe(self, name: str, left: Left = nothing_left) -> tuple[ForeignDomain, Machine]:
        domain = adoptable(await self.foreign(left), name)
        paths = domain.disk_paths or (domain.disk_path,)
        return domain, Machine(
            name=name,
            vcpus=domain.vcpus,
            memory_mib=domain.memory_mib,
            disks=tuple(Part(Path(path).name, path, bus="virtio") for path in paths),
            cards=tuple(Card(mac=mac) for mac in domain.macs),
        )

    async def tpm_of(self, uuid: str) -> bytes:
        """Return the initial TPM state, which a fake guest never changes."""
        record = self._records.get(uuid)
        file = None if record is None else VmFiles(Path(record.domain.directory)).tpm_state
        return await asyncio.to_thread(nvram_tpm.read, file)

    async def export_foreign(
        self, name: str, fd: int, proceed: Proceed, left: Left = nothing_left, *, disk: int = 0
    ) -> ImageFormat | None:
        self._enter("export_foreign")
        _, machine = await self.describe(name, left)
        content = await asyncio.to_thread(Path(machine.disks[disk].file).read_bytes)
        if not await proceed(0, len(content)):
            return None
        await asyncio.to_thread(write_all, fd, content)
        return ImageFormat.QCOW2 if disk else ImageFormat.RAW

    async def _grow_disk(self, uuid: str, size_bytes: int) -> None:
        record = self._record(uuid)
        if record.disk_bytes < size_bytes:
            await self.turns.end(uuid, "a disk is being resized")
            overlay = msgspec.structs.replace(record.domain.overlay, size_bytes=size_bytes)
            await asyncio.to_thread(write_placeholder, overlay)
            await self._save(msgspec.structs.replace(record, disk_bytes=size_bytes))

    async def _copy_disk(self, domain: Domain, source: str, proceed: Proceed) -> bool:
        record = self._records.get(source)
        if record is None or record.state in ON:
            raise not_to_copy(source, "does not exist" if record is None else IS_ON)
        path = Path(record.domain.overlay.path)
        return await copy_root_disk(path, domain, inspect=is_placeholder, proceed=proceed)

    async def _export_disk(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None:
        record = self._records.get(uuid)
        if record is None or record.state in ON:
            raise not_to_copy(uuid, "does not exist" if record is None else IS_ON)
        content = await asyncio.to_thread(Path(record.domain.overlay.path).read_bytes)
        if not await proceed(0, len(content)):
            return None
        await asyncio.to_thread(write_all, fd, content)
        return ImageFormat.RAW
