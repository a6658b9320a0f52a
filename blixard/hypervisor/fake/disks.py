"""Implements volumes and the growing, copying and exporting of disks in the fake backend."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec

from blixard.foreign_vms.machine import ForeignNic, Machine, MachineFile
from blixard.hypervisor.contract.adoption import OrphanPredicate, never_orphaned, require_adoptable
from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, ProgressCallback
from blixard.hypervisor.disks.copy import PROBLEM_RUNNING, cannot_copy_error, copy_root_disk
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import is_placeholder, write_all, write_placeholder
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import (
    check_disk_path,
    check_domain,
    check_path,
    check_size,
    check_uuid,
)
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import VmFiles, is_shared
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat


def _as_orphan(record: DomainRecord) -> ForeignDomain:
    domain = record.domain
    return ForeignDomain(
        name=domain.name,
        uuid=domain.uuid,
        vcpus=domain.vcpus,
        memory_mib=domain.memory_mib,
        macs=tuple(nic.mac for nic in domain.nics),
        disk_path=domain.overlay.path,
        disk_paths=domain.disk_paths,
        problem="it is running: shut it down first" if record.state in ACTIVE_STATES else "",
        left_over=True,
    )


class FakeDisks(FakeDomains):
    """The root disk, volume and foreign domain methods of `FakeBackend`."""

    async def grow_disk(self, uuid: str, size_bytes: int) -> None:
        check_size("size_bytes", size_bytes)
        self._begin_call("grow_disk", check_uuid(uuid))
        await self._serial.run(uuid, self._grow_disk(uuid, size_bytes))

    async def create_volume(self, path: str, size_bytes: int) -> None:
        check_size("size_bytes", size_bytes)
        self._begin_call("create_volume")
        if is_rbd(path):
            await self._storage.rbd.create_volume(path, size_bytes)
            return
        file = Path(check_path("path", path))
        await asyncio.to_thread(fake_volumes.create_volume, file, size_bytes)

    async def volume_bytes(self, path: str) -> int | None:
        self._begin_call("volume_bytes")
        if is_rbd(path):
            return await self._storage.rbd.size(path)
        return await asyncio.to_thread(fake_volumes.volume_size, Path(check_path("path", path)))

    async def grow_volume(self, path: str, size_bytes: int, uuid: str = "") -> None:
        check_size("size_bytes", size_bytes)
        self._begin_call("grow_volume", uuid)
        if is_rbd(path):
            await self._storage.rbd.grow(path, size_bytes)
            return
        file = Path(check_path("path", path))
        if uuid and await asyncio.to_thread(fake_volumes.require_size, file) < size_bytes:
            await self.reader_lock.end(uuid, "a disk is being resized")
        await asyncio.to_thread(fake_volumes.grow_volume, file, size_bytes)

    async def remove_volume(self, path: str) -> None:
        self._begin_call("remove_volume")
        await self.storage(check_disk_path("path", path)).remove_volume(path)

    async def copy_disk(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        check_domain(domain, self._networks.names)
        self._begin_call("copy_disk", check_uuid(source))
        return await self._serial.run(source, self._copy_disk(domain, source, on_progress))

    async def export_disk(
        self, uuid: str, fd: int, on_progress: ProgressCallback
    ) -> ImageFormat | None:
        self._begin_call("export_disk", check_uuid(uuid))
        return await self._serial.run(uuid, self._export_disk(uuid, fd, on_progress))

    async def list_foreign(
        self, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, ...]:
        self._begin_call("foreign")
        domains = [*self.foreign_domains, *map(_as_orphan, self._orphaned_records(is_orphaned))]
        return tuple(sorted(domains, key=lambda domain: domain.name))

    def _orphaned_records(self, is_orphaned: OrphanPredicate) -> list[DomainRecord]:
        records = self._records.values()
        return [
            record for record in records if is_orphaned(record.domain.uuid, record.domain.directory)
        ]

    async def describe_foreign(
        self, name: str, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, Machine]:
        domain = require_adoptable(await self.list_foreign(is_orphaned), name)
        paths = domain.disk_paths or (domain.disk_path,)
        return domain, Machine(
            name=name,
            vcpus=domain.vcpus,
            memory_mib=domain.memory_mib,
            disks=tuple(MachineFile(Path(path).name, path, bus="virtio") for path in paths),
            cards=tuple(ForeignNic(mac=mac) for mac in domain.macs),
        )

    async def read_tpm_state(self, uuid: str) -> bytes:
        """Return the initial TPM state, which a fake guest never changes."""
        record = self._records.get(uuid)
        file = None if record is None else VmFiles(Path(record.domain.directory)).tpm_state
        return await asyncio.to_thread(nvram_tpm.read, file)

    async def has_tpm_state(self, uuid: str) -> bool:
        files = VmFiles(Path(self._require_record(uuid).domain.directory))
        return await asyncio.to_thread(files.tpm_state.exists)

    async def write_tpm_state(self, uuid: str, state: bytes) -> None:
        files = VmFiles(Path(self._require_record(uuid).domain.directory))
        await asyncio.to_thread(nvram_tpm.write_or_remove, files.tpm_state, state)

    async def export_foreign(
        self,
        name: str,
        fd: int,
        on_progress: ProgressCallback,
        is_orphaned: OrphanPredicate = never_orphaned,
        *,
        disk: int = 0,
    ) -> ImageFormat | None:
        self._begin_call("export_foreign")
        _, machine = await self.describe_foreign(name, is_orphaned)
        content = await asyncio.to_thread(Path(machine.disks[disk].file).read_bytes)
        if not await on_progress(0, len(content)):
            return None
        await asyncio.to_thread(write_all, fd, content)
        return ImageFormat.QCOW2 if disk else ImageFormat.RAW

    async def _grow_disk(self, uuid: str, size_bytes: int) -> None:
        record = self._require_record(uuid)
        if record.disk_bytes < size_bytes:
            await self.reader_lock.end(uuid, "a disk is being resized")
            overlay = msgspec.structs.replace(record.domain.overlay, size_bytes=size_bytes)
            if is_rbd(overlay.path):
                await self._storage.rbd.grow(overlay.path, size_bytes)
            else:
                with file_errors("growing the root disk"):  # A lost disk must stay lost.
                    await asyncio.to_thread(Path(overlay.path).stat)
                await asyncio.to_thread(write_placeholder, overlay)
            await self._save(msgspec.structs.replace(record, disk_bytes=size_bytes))

    async def _copy_disk(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        record = self._records.get(source)
        if record is None or record.state in ACTIVE_STATES:
            raise cannot_copy_error(source, "does not exist" if record is None else PROBLEM_RUNNING)
        self._refuse_rbd("copy", (record.domain.overlay.path, domain.overlay.path))
        path = Path(record.domain.overlay.path)
        if is_shared(path) and await asyncio.to_thread(is_placeholder, record.domain.overlay):
            # The disk may name the image directory of another fake node.
            await asyncio.to_thread(write_placeholder, record.domain.overlay)
        return await copy_root_disk(path, domain, inspect=is_placeholder, on_progress=on_progress)

    async def _export_disk(
        self, uuid: str, fd: int, on_progress: ProgressCallback
    ) -> ImageFormat | None:
        record = self._records.get(uuid)
        if record is None or record.state in ACTIVE_STATES:
            raise cannot_copy_error(uuid, "does not exist" if record is None else PROBLEM_RUNNING)
        self._refuse_rbd("export", [record.domain.overlay.path])
        content = await asyncio.to_thread(Path(record.domain.overlay.path).read_bytes)
        if not await on_progress(0, len(content)):
            return None
        await asyncio.to_thread(write_all, fd, content)
        return ImageFormat.RAW
