"""Implements `blixard.hypervisor.contract.changes` for the libvirt backend.

If a migration's target has a replica of the disks, only the blocks that changed since the replica's
checkpoint are sent. For a running guest, these blocks are copied into temporary overlays: see
`blixard.hypervisor.libvirt.migration.overlays`. For a stopped domain, they are copied to files that
are sent in place of the disks.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.changes import DiskChanges, SplitDisks, untracked_error
from blixard.hypervisor.contract.domain import Domain
from blixard.hypervisor.disks import bitmap_files, changes
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.volume_files import require_size
from blixard.hypervisor.host.check import check_path, check_uuid
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.shared_files import link_or_copy
from blixard.hypervisor.libvirt.checkpoints import bitmaps, disk_readers
from blixard.hypervisor.libvirt.checkpoints.bitmaps import DomainDisks
from blixard.hypervisor.libvirt.checkpoints.pull_job import JobPaths
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.migration import changed_blocks, overlays
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.sizes import format_bytes

T = TypeVar("T")

RESERVE_BYTES = 256 << 20
"""The space that `split_changes` must leave free for the guest's writes during the migration."""

_REASON = "the domain is migrating"


@dataclass(frozen=True)
class ChangesCalls:
    """See `blixard.hypervisor.contract.changes.ChangesBackend`.

    :param libvirt_directory: libvirtd's ``/var/lib/libvirt``, as this process sees it.
    """

    client: LibvirtClient
    exports: CheckpointExports
    libvirt_directory: Path

    async def inspect_changes(self, uuid: str, since: str) -> Mapping[str, DiskChanges]:
        work = self._inspect_changes(check_uuid(uuid), since)
        return await self.client.serial.run(uuid, work, cancellable=True)

    async def split_changes(self, uuid: str, since: str, checkpoint: str) -> SplitDisks:
        with file_errors("separating the changed blocks"):
            work = self._split_changes(check_uuid(uuid), since, checkpoint)
            return await self.client.serial.run(uuid, work, cancellable=True)

    async def merge_changes(self, uuid: str, directory: str) -> None:
        files = VmFiles(Path(check_path("directory", directory)))
        with file_errors("merging the changed blocks"):
            if await asyncio.to_thread(files.split_files):
                await self.client.serial.run(check_uuid(uuid), self._merge_changes(uuid, files))

    async def create_rollback_point(self, path: str) -> None:
        await changes.create_rollback_point(Path(check_path("path", path)))

    async def roll_back(self, path: str) -> None:
        await changes.roll_back(Path(check_path("path", path)))

    async def delete_rollback_point(self, path: str) -> None:
        await changes.delete_rollback_point(Path(check_path("path", path)))

    async def use_replica(self, domain: Domain, files: Mapping[str, str], checkpoint: str) -> None:
        def link() -> None:
            directory = Path(domain.directory)
            write_private(VmFiles(directory).rollback_note, b"")
            for path, replica_file in files.items():
                link_or_copy(Path(replica_file), Path(path))
            read_only = [disk.path for disk in domain.disks if disk.read_only]
            disk_readers.find_unchanged_files(directory, read_only, "", checkpoint)

        with file_errors("linking the replica's disks"):
            await self.client.serial.run(domain.uuid, asyncio.to_thread(link))

    async def keep_replica(self, uuid: str, directory: str) -> bool:
        note = VmFiles(Path(check_path("directory", directory))).rollback_note
        with file_errors("deleting the rollback points"):
            if await asyncio.to_thread(note.exists):
                if not await self.client.serial.run(check_uuid(uuid), self._keep_replica(uuid)):
                    return False
                await asyncio.to_thread(note.unlink, missing_ok=True)
        return True

    async def _inspect(self, uuid: str, since: str) -> tuple[DomainDisks, Mapping[str, int]]:
        """Return the disks and, for a running guest, the number of changed bytes of each disk.

        Raises `untracked_error` if a disk's changes since the checkpoint `since` are unknown.
        """
        disks, counts = await self._call(uuid, partial(overlays.inspect, uuid=uuid, since=since))
        for disk in disks.disks:
            if disk.read_only:
                check = partial(disk_readers.is_unchanged, disks.directory, disk.path, since)
                is_known = await asyncio.to_thread(check)
            else:
                is_known = disk.bitmaps.get(since, False)
            if not is_known:
                raise untracked_error(disk.name)
        return disks, counts

    async def _inspect_changes(self, uuid: str, since: str) -> dict[str, DiskChanges]:
        disks, counts = await self._inspect(uuid, since)
        found = {}
        for disk in disks.disks:
            if disks.domain_id is not None:
                found[disk.path] = DiskChanges(disk.size_bytes, counts.get(disk.node, 0))
            elif disk.read_only:
                size = await asyncio.to_thread(require_size, Path(disk.path))
                found[disk.path] = DiskChanges(size, 0)
            else:
                found[disk.path] = await changed_blocks.measure(Path(disk.path), since)
        needed = sum(disk.changed_bytes for disk in found.values()) + RESERVE_BYTES
        with file_errors(f"inspecting {disks.directory}"):
            usage = await asyncio.to_thread(shutil.disk_usage, disks.directory)
        if needed > usage.free:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the changed blocks need {format_bytes(needed)} of free space on the source",
            )
        return found

    async def _split_changes(self, uuid: str, since: str, checkpoint: str) -> SplitDisks:
        # Only the copying of changed blocks may be cancelled, because that step can take a long
        # time and does not modify the disks.
        await run_uninterrupted(self.exports.before_disk_change(uuid, _REASON))
        disks, _ = await self._inspect(uuid, since)
        files = VmFiles(disks.directory)
        if await asyncio.to_thread(files.split_files):
            raise BlixardError(Code.CONFLICT, f"the disks of domain {uuid} are already split")
        if disks.domain_id is None:
            for path in (Path(disk.path) for disk in disks.writable):
                await run_uninterrupted(bitmap_files.add(path, checkpoint))
                await changed_blocks.copy_to_file(path, since, files.changes(path))
        else:
            create = partial(overlays.create, uuid=uuid, disks=disks, checkpoint=checkpoint)
            await run_uninterrupted(self._call(uuid, create))
            await asyncio.to_thread(sync_directory, disks.directory)
            paths = JobPaths(uuid, disks.domain_id, disks.name, self.libvirt_directory)
            await self._fill_overlays(disks, paths, since)
        boot_state = await asyncio.to_thread(self.exports.read_boot_state, uuid, disks)
        return SplitDisks({disk.path: disk.path for disk in disks.disks}, boot_state)

    async def _fill_overlays(self, disks: DomainDisks, paths: JobPaths, since: str) -> None:
        try:
            export = partial(overlays.start_export, disks=disks, paths=paths, since=since)
            await run_uninterrupted(self._call(paths.uuid, export))
            socket = paths.local_path(paths.socket)
            for disk in disks.writable:
                await changed_blocks.copy_into_overlay(socket, disk.name, since)
        finally:
            await run_uninterrupted(self._stop_export(paths.uuid))

    async def _stop_export(self, uuid: str) -> None:
        directory = self.libvirt_directory
        await self._call(
            uuid, partial(overlays.stop_export, uuid=uuid, libvirt_directory=directory)
        )

    async def _merge_changes(self, uuid: str, files: VmFiles) -> None:
        await self._stop_export(uuid)
        merge = partial(overlays.merge_live, uuid=uuid, files=files)
        while (is_done := await self._call(uuid, merge)) is False:
            pass
        if is_done is None:
            await self._merge_stopped(uuid, files)
        await asyncio.to_thread(_remove_split_files, files)

    async def _merge_stopped(self, uuid: str, files: VmFiles) -> None:
        outdated = await self._call(
            uuid, partial(overlays.outdated_overlays, uuid=uuid, files=files)
        )
        for overlay in await asyncio.to_thread(files.overlays):
            if overlay not in outdated and (disk := await asyncio.to_thread(_disk_below, overlay)):
                await changes.commit(overlay, disk)
        await self._call(uuid, partial(overlays.undefine_overlays, uuid=uuid))

    async def _keep_replica(self, uuid: str) -> bool:
        await self.exports.end_readers(uuid, _REASON)
        disks = await self._call(uuid, partial(bitmaps.inspect_disks, uuid=uuid))
        if disks.domain_id is not None:
            delete = partial(overlays.delete_rollback_points, uuid=uuid, disks=disks)
            return await self._call(uuid, delete)
        for disk in disks.writable:
            await changes.delete_rollback_point(Path(disk.path))
        return True

    async def _call(self, uuid: str, function: Callable[..., T]) -> T:
        call = partial(function, owner=self.client.owner)
        return await self.client.guest_pool.call(f"change the disks of domain {uuid}", call)


async def apply_received_changes(domain: Domain) -> None:
    """On the target of an offline migration, apply the received changed blocks to the disks."""
    files = VmFiles(Path(domain.directory))
    for path in map(Path, (domain.overlay.path, *(disk.path for disk in domain.disks))):
        if await asyncio.to_thread(files.changes(path).exists):
            await changes.commit(files.changes(path), path)
            await changes.copy_bitmaps(files.changes(path), path)
    with file_errors("removing the received changes"):
        await asyncio.to_thread(_remove_split_files, files)


def _disk_below(overlay: Path) -> Path | None:
    """Return the disk below an overlay; None if a crash has left the overlay incomplete."""
    header = read_header(overlay) if overlay.stat().st_size else None
    return Path(header.backing_path) if header is not None and header.backing_path else None


def _remove_split_files(files: VmFiles) -> None:
    # Remove `merge_note` last. That file lists the merged overlays, so after a crash it shows that
    # the remaining overlays are outdated and must not be merged again.
    for path in files.split_files():
        if path != files.merge_note:
            path.unlink()
    sync_directory(files.directory)
    files.merge_note.unlink(missing_ok=True)
    sync_directory(files.directory)
