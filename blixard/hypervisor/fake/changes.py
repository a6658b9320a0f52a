"""Implements `blixard.hypervisor.contract.changes` in the fake backend.

`split_changes` must provide a file with each disk's content at the time of the split. The libvirt
backend redirects later writes to an overlay. This backend cannot do that, because tests simulate a
guest by writing to the disk's own path. It provides a copy of the disk instead, stored where the
overlay would be. A fake disk file is a log of writes, in which a zero-length write marks a rollback
point.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState
from blixard.hypervisor.contract.changes import (
    DiskChanges,
    SplitDisks,
    paused_error,
    untracked_error,
)
from blixard.hypervisor.disks import extents
from blixard.hypervisor.fake import content
from blixard.hypervisor.fake.checkpoints import read_boot_state
from blixard.hypervisor.fake.content import DiskContent, LogPosition
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.shared_files import link_or_copy
from blixard.model.errors import BlixardError, Code


class FakeChanges(FakeDomains):
    """The methods of `FakeBackend` for a migration onto a replica.

    ``split_changes:done`` is an additional fault injection point.
    """

    async def inspect_changes(self, uuid: str, since: str) -> Mapping[str, DiskChanges]:
        self._begin_call("inspect_changes", check_uuid(uuid))
        record = self._require_record(uuid)
        if record.state is DomainState.PAUSED:
            raise paused_error()
        positions = {} if self.faults.loses_checkpoints(uuid) else record.checkpoints.get(since, {})
        changes = {}
        for path in _disk_paths(record):
            disk = await asyncio.to_thread(DiskContent, path)
            position = LogPosition(*positions.get(path.name, (0, -1)))
            if not disk.is_continuation_of(position):
                raise untracked_error(path.name)
            changed_bytes = extents.total_bytes(disk.written_extents(position))
            changes[str(path)] = DiskChanges(disk.size_bytes, changed_bytes)
        return changes

    async def split_changes(self, uuid: str, since: str, checkpoint: str) -> SplitDisks:
        await self.inspect_changes(uuid, since)
        self._begin_call("split_changes", uuid)
        await self.reader_lock.end(uuid, "the domain is migrating")
        return await self._serial.run(uuid, self._split_changes(uuid, checkpoint))

    async def merge_changes(self, uuid: str, directory: str) -> None:
        if split_files := await asyncio.to_thread(VmFiles(Path(directory)).split_files):
            self._begin_call("merge_changes", check_uuid(uuid))
            for path in split_files:
                await asyncio.to_thread(path.unlink)

    async def create_rollback_point(self, path: str) -> None:
        self._begin_call("create_rollback_point", path)
        await asyncio.to_thread(content.truncate_torn_record, path)
        await asyncio.to_thread(content.zero, path, 0, 0)

    async def roll_back(self, path: str) -> None:
        self._begin_call("roll_back", path)
        await asyncio.to_thread(content.truncate_after_empty_record, path)

    async def delete_rollback_point(self, path: str) -> None:
        self._begin_call("delete_rollback_point", path)

    async def use_replica(self, domain: Domain, files: Mapping[str, str], checkpoint: str) -> None:
        self._begin_call("use_replica", domain.uuid)
        await asyncio.to_thread(write_private, VmFiles(Path(domain.directory)).rollback_note, b"")
        for path, replica_file in files.items():
            with file_errors("linking the replica's disks"):
                await asyncio.to_thread(link_or_copy, Path(replica_file), Path(path))

    async def keep_replica(self, uuid: str, directory: str) -> bool:
        note = VmFiles(Path(directory)).rollback_note
        if await asyncio.to_thread(note.exists):
            self._begin_call("keep_replica", check_uuid(uuid))
            await asyncio.to_thread(note.unlink)
        return True

    async def _split_changes(self, uuid: str, checkpoint: str) -> SplitDisks:
        record = self._require_record(uuid)
        files, copies, positions = VmFiles(Path(record.domain.directory)), {}, {}
        for path in _disk_paths(record):
            copies[str(path)] = copy = str(files.overlay(path))
            await asyncio.to_thread(shutil.copyfile, path, copy)
            positions[path.name] = (*(await asyncio.to_thread(DiskContent, copy)).position,)
        await self._save_silently(
            replace(record, checkpoints={**record.checkpoints, checkpoint: positions})
        )
        self._inject_fault("split_changes:done", uuid)
        return SplitDisks(copies, await asyncio.to_thread(read_boot_state, record.domain))


def copy_changes(record: DomainRecord, target: Domain) -> DomainRecord:
    """Write the changes since the oldest checkpoint to the target's disks. This call blocks.

    Returns `record` with each checkpoint updated to its position in the target's write logs.
    """
    checkpoints: dict[str, dict[str, tuple[int, int]]] = {name: {} for name in record.checkpoints}
    volumes = {disk.name: disk.path for disk in target.disks}
    pairs = [(record.domain.overlay.path, target.overlay.path)]
    pairs += ((disk.path, volumes[disk.name]) for disk in record.domain.disks)
    for source, destination in pairs:
        disk, key = DiskContent(source), Path(source).name
        if DiskContent(destination).size_bytes != disk.size_bytes:  # QEMU's mirror refuses this.
            raise BlixardError(Code.INTERNAL, f"{source} and its target have different sizes")
        positions = sorted(
            (LogPosition(*by_disk[key]), name)
            for name, by_disk in record.checkpoints.items()
            if key in by_disk
        )
        for position, name in positions:
            if disk.is_continuation_of(position):
                checkpoints[name][Path(destination).name] = (*DiskContent(destination).position,)
                _write_extents(disk, position, destination)
    return replace(record, checkpoints=checkpoints)


def _write_extents(disk: DiskContent, since: LogPosition, destination: str) -> None:
    for offset, length, is_zero in disk.written_extents(since):
        if is_zero:
            content.zero(destination, offset, length)
        else:
            content.write(destination, offset, disk.read(offset, length))


def _disk_paths(record: DomainRecord) -> list[Path]:
    domain = (record.state in ACTIVE_STATES and record.booted) or record.domain
    return [Path(domain.overlay.path), *(Path(disk.path) for disk in domain.disks)]
