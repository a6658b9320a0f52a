"""Creates, deletes and reverts to snapshots in the fake backend."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.hypervisor.contract.snapshots import (
    ObservedSnapshot,
    check_request_number,
    check_snapshot_name,
)
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.migration import relocate_snapshot
from blixard.hypervisor.fake.snapshot_files import POWER_BY_STATE, StoredSnapshot
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware, Power


class FakeSnapshots(FakeDomains):
    """The snapshot methods of `FakeBackend`."""

    async def snapshots(self, uuid: str) -> tuple[ObservedSnapshot, ...]:
        self._begin_call("snapshots", check_uuid(uuid))
        if await asyncio.to_thread(_files(self._require_record(uuid)).snapshot_note.exists):
            return ()
        snapshots = await asyncio.to_thread(self._snapshot_files.load, uuid)
        return tuple(
            ObservedSnapshot(
                name=snapshot.name, power=snapshot.power, created_at_ms=snapshot.created_at_ms
            )
            for _, snapshot in sorted(snapshots.items())
        )

    async def snapshot_create(
        self,
        uuid: str,
        name: str,
        description: str,
        *,
        disk_only: bool = False,
        quiesce: bool = True,
    ) -> None:
        check_snapshot_name(name)
        self._begin_call("snapshot_create", check_uuid(uuid))
        await self._serial.run(uuid, self._create(uuid, name, description, disk_only))

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        check_snapshot_name(name)
        self._begin_call("snapshot_delete", check_uuid(uuid))
        await self._serial.run(uuid, self._delete(uuid, name))

    async def record_revert(self, uuid: str, request_number: int) -> None:
        check_request_number(request_number)
        self._begin_call("revert_note", check_uuid(uuid))
        await self._serial.run(uuid, self._record_revert(uuid, request_number))

    async def snapshot_revert(
        self, uuid: str, name: str, *, run: bool | None = None, generation_uuid: str = ""
    ) -> None:
        check_snapshot_name(name)
        self._begin_call("snapshot_revert", check_uuid(uuid))
        await self._serial.run(uuid, self._revert(uuid, name, run, generation_uuid))

    async def relocate_snapshots(self, uuid: str, paths: Mapping[str, str]) -> None:
        self._begin_call("relocate_snapshots", check_uuid(uuid))
        for snapshot in (await asyncio.to_thread(self._snapshot_files.load, uuid)).values():
            old = snapshot.record.domain
            disks = tuple(replace(disk, path=paths.get(disk.name, disk.path)) for disk in old.disks)
            new = replace(old, overlay=replace(old.overlay, path=paths[""]), disks=disks)
            if new != old:
                relocated = relocate_snapshot(snapshot, new)
                await asyncio.to_thread(self._snapshot_files.save, uuid, relocated)

    async def restore_snapshots(self, uuid: str, directory: str) -> None:
        self._begin_call("restore_snapshots", check_uuid(uuid))
        if uuid in self._records:
            await asyncio.to_thread(VmFiles(Path(directory)).snapshot_note.unlink, missing_ok=True)

    async def _create(self, uuid: str, name: str, description: str, disk_only: bool) -> None:
        record = self._require_record(uuid)
        if name in await asyncio.to_thread(self._snapshot_files.load, uuid):
            return
        self._refuse_rbd("take a snapshot of", record.domain.disk_paths)
        await self.reader_lock.end(uuid, "a snapshot is being taken")
        with file_errors("taking a snapshot"):
            overlay = await asyncio.to_thread(Path(record.domain.overlay.path).read_bytes)
        if disk_only:
            record = replace(record, state=DomainState.STOPPED, booted=None)
        snapshot = StoredSnapshot(
            name=name,
            description=description,
            created_at_ms=int(time.time() * 1000),
            record=replace(record, checkpoints={}),
            overlay=overlay,
            volumes=await asyncio.to_thread(_read_volumes, record),
        )
        await asyncio.to_thread(_save_boot_state, record.domain, name)
        await asyncio.to_thread(self._snapshot_files.save, uuid, snapshot)
        self._inject_fault("snapshot_create:done", uuid)

    async def _delete(self, uuid: str, name: str) -> None:
        files = _files(self._require_record(uuid))
        await asyncio.to_thread(self._snapshot_files.remove, uuid, name)
        await asyncio.to_thread(nvram_tpm.store_for_snapshot, files, name, None)

    async def _record_revert(self, uuid: str, request_number: int) -> None:
        await self._save(replace(self._require_record(uuid), reverting=request_number))

    async def _revert(self, uuid: str, name: str, run: bool | None, generation_uuid: str) -> None:
        current = self._require_record(uuid)
        snapshot = (await asyncio.to_thread(self._snapshot_files.load, uuid)).get(name)
        if snapshot is None:
            raise BlixardError(
                Code.NOT_FOUND, f"domain {uuid} has no snapshot {name!r}", field="snapshot"
            )
        await self.reader_lock.end(uuid, "the domain is being reverted to a snapshot")
        await self._save(replace(current, checkpoints={}))
        self._end_console(uuid)
        await asyncio.to_thread(write_private, Path(current.domain.overlay.path), snapshot.overlay)
        for path, text in snapshot.volumes.items():
            await asyncio.to_thread(write_private, Path(path), text)
        await asyncio.to_thread(_restore_boot_state, _files(current), name)
        reverted = _record_after_revert(snapshot, current.boots, run)
        if generation_uuid and reverted.booted and reverted.booted.generation_uuid:
            guest = replace(reverted.booted, generation_uuid=generation_uuid)
            reverted = replace(reverted, booted=guest)
        await self._save(reverted)
        self._inject_fault("snapshot_revert:done", uuid)


def _files(record: DomainRecord) -> VmFiles:
    return VmFiles(Path(record.domain.directory))


def _save_boot_state(domain: Domain, name: str) -> None:
    files, is_uefi = VmFiles(Path(domain.directory)), domain.firmware is Firmware.UEFI
    variables_file = files.uefi_variables(secure_boot=domain.secure_boot).name if is_uefi else ""
    if is_uefi or domain.tpm:
        state = nvram_tpm.capture(files, variables_file, files.tpm_state)
        nvram_tpm.store_for_snapshot(files, name, state)


def _restore_boot_state(files: VmFiles, name: str) -> None:
    if (state := nvram_tpm.load_for_snapshot(files, name)) is not None:
        nvram_tpm.restore_variables(files, state)
        nvram_tpm.write_or_remove(files.tpm_state, state.tpm)


def _read_volumes(record: DomainRecord) -> dict[str, bytes]:
    domain = (record.state in POWER_BY_STATE and record.booted) or record.domain
    return {disk.path: Path(disk.path).read_bytes() for disk in domain.disks if not disk.read_only}


def _record_after_revert(snapshot: StoredSnapshot, boots: int, run: bool | None) -> DomainRecord:
    """Return the record after a revert. Restoring memory counts as starting a new process."""
    if snapshot.power is Power.STOPPED:
        return replace(
            snapshot.record,
            state=DomainState.STOPPED,
            reason="restored from a snapshot",
            boots=boots,
        )
    runs = snapshot.power is Power.RUNNING if run is None else run
    return replace(
        snapshot.record,
        state=DomainState.RUNNING if runs else DomainState.PAUSED,
        reason="" if runs else "paused on request",
        boots=boots + 1,
    )
