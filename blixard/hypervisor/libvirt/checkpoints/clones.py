"""Implements Backend.clone_disks for a running guest, a stopped guest or a snapshot."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Domain, Overlay, Proceed
from blixard.hypervisor.contract.clone_source import Original
from blixard.hypervisor.disks import bitmap_files, rewrite
from blixard.hypervisor.disks import clone as cloning
from blixard.hypervisor.disks.clone import Step, check_room, taken_bytes
from blixard.hypervisor.disks.copy import copy_file
from blixard.hypervisor.disks.overlay import inspect_overlay
from blixard.hypervisor.disks.reader_lock import Turn
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, partial_path
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints import backup_job
from blixard.hypervisor.libvirt.checkpoints.backup_job import Source
from blixard.hypervisor.libvirt.checkpoints.jobs import Jobs
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.model.errors import BlixardError, Code

POLL_SECONDS = 0.25
LAST_BYTES = 256 << 20
"""Abort a job below this much free space: guest writes wait until the old block is copied."""

_SCRATCH = "copy.qcow2"


class Clones:
    """Copies disks for clones, serialized per source domain and with checkpoint readers.

    :param serial: the per-domain locks. A stopped source stays locked during the copy, so a start
        waits. A running source is locked only while it is frozen, and can be stopped afterwards.
    """

    def __init__(self, jobs: Jobs, guests: Apart, serial: SerialWork, owner: str) -> None:
        self._jobs = jobs
        self._guests = guests
        self._serial = serial
        self._owner = owner
        self._copies = SerialWork()

    async def clone(self, domain: Domain, original: Original, proceed: Proceed) -> bool:
        """Implement Backend.clone_disks."""
        return await self._copies.run(original.uuid, self._clone(domain, original, proceed))

    async def _clone(self, domain: Domain, original: Original, proceed: Proceed) -> bool:
        if await cloning.is_made(domain, inspect_overlay):
            return True
        # End any earlier job, which would keep writing to these files.
        await self._serial.run(original.uuid, self._jobs.settle(original.uuid), cut=True)
        found = await self._look(original)
        root = Path(found.root)
        await asyncio.to_thread(cloning.check_files, root, domain, original, inspect_overlay)
        at_rest = original.snapshot or found.boot is None
        copy_disks = partial(
            self._at_rest if at_rest else self._running, domain, original, found, proceed
        )
        if not at_rest:
            return await cloning.all_or_none(domain, original, copy_disks)
        async with self._jobs.turns.take(original.uuid):  # a checkpoint writes to the files
            work = cloning.all_or_none(domain, original, copy_disks)
            return await (work if original.snapshot else self._serial.run(original.uuid, work))

    async def _look(self, original: Original) -> Source:
        inspect = partial(backup_job.look, original=original, owner=self._owner)
        return await self._guests.call(f"inspect the disks of domain {original.uuid}", inspect)

    async def _at_rest(
        self, domain: Domain, original: Original, found: Source, proceed: Proceed
    ) -> bool:
        """Copy the disks of a stopped domain, or an immutable snapshot from files still in use."""
        scratch = Path(domain.directory, _SCRATCH)

        async def unchanged() -> None:
            now = await self._look(original)
            if now.snapshots != found.snapshots or not (original.snapshot or now.boot is None):
                message = f"domain {original.uuid} changed while its disks were being copied"
                raise BlixardError(Code.CONFLICT, message)

        async def extract(copy: Path, on: Overlay | None, told: Proceed) -> bool:
            await unchanged()
            return await rewrite.extract(scratch, copy, told, snapshot=original.snapshot, on=on)

        await unchanged()
        files = {**original.volumes, found.root: domain.overlay.path}
        sizes = await asyncio.to_thread(lambda: {path: taken_bytes(Path(path)) for path in files})
        steps: list[tuple[int, Step]] = []
        twice = 0
        for path, copy in files.items():
            size = sizes[path]
            if found.snapshots and path in found.written:
                on = domain.overlay if path == found.root else None
                quiet = not original.snapshot
                steps.append((size, partial(copy_file, Path(path), scratch, quiet=quiet)))
                steps.append((size, partial(extract, Path(copy), on)))
                twice = max(twice, size)
            else:
                steps.append((size, partial(_copy_anew, Path(path), Path(copy))))
        needed = sum(sizes.values()) + twice
        await asyncio.to_thread(check_room, scratch.parent, needed, original.spare_bytes)
        return await cloning.in_turn(steps, proceed)

    async def _running(
        self, domain: Domain, original: Original, found: Source, proceed: Proceed
    ) -> bool:
        """Copy with a backup job. The job flattens the root disk, so it is rebased afterwards."""
        scratch = Path(domain.directory, _SCRATCH)
        paths = (found.root, domain.overlay.base_path, *original.volumes)
        sizes = await asyncio.to_thread(lambda: {path: taken_bytes(Path(path)) for path in paths})
        needed = sum(sizes.values()) + sizes[found.root]
        await asyncio.to_thread(check_room, scratch.parent, needed, original.spare_bytes)
        if found.root not in found.written:
            message = f"domain {original.uuid} is running, but is not using its disk {found.root}"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        files = {found.written[found.root]: scratch}
        others: list[tuple[int, Step]] = []
        for path, copy in original.volumes.items():
            if path in found.written:
                files[found.written[path]] = Path(copy)
            else:
                others.append((sizes[path], partial(_copy_anew, Path(path), Path(copy))))
        assert found.boot is not None
        job = partial(self._job, original.uuid, found.boot, files)
        steps: list[tuple[int, Step]] = [
            (sum(sizes.values()) - sum(size for size, _ in others), job),
            *others,
            (sizes[found.root], partial(rewrite.thin, scratch, domain.overlay)),
        ]
        return await cloning.in_turn(steps, proceed)

    async def _job(self, uuid: str, boot: int, files: dict[str, Path], proceed: Proceed) -> bool:
        partials = {name: str(partial_path(path)) for name, path in files.items()}
        operation = f"copy the disks of domain {uuid}"
        begin = partial(backup_job.begin, uuid=uuid, owner=self._owner, boot=boot, files=partials)
        progress = partial(backup_job.progress, uuid=uuid, owner=self._owner, boot=boot)

        async def in_its_turn(turn: Turn) -> None:
            try:
                await self._jobs.prepare(uuid, turn)
                began = await self._guests.call(
                    operation, begin, timeout_seconds=backup_job.TIMEOUT_SECONDS
                )
            finally:
                self._jobs.turns.begin(uuid, turn, gives_way=False)
            if not began.thawed:
                self._jobs.settle_soon()

        async with self._jobs.turns.take(uuid) as turn:
            await self._serial.run(uuid, in_its_turn(turn))
            while job_progress := await self._guests.call(operation, progress):
                turn.check()
                if not await proceed(*job_progress):
                    return False
                for directory in {path.parent for path in files.values()}:
                    await asyncio.to_thread(check_room, directory, 0, LAST_BYTES)
                await asyncio.sleep(POLL_SECONDS)  # libvirt has no progress events
            turn.check()  # otherwise the finished job could be another reader's
        for path in files.values():
            await in_thread(partial(_take, path))
        return True


async def _copy_anew(source: Path, copy: Path, proceed: Proceed) -> bool:
    """Copy a disk file and drop the bitmaps of the source's checkpoints from the copy."""
    if complete := await copy_file(source, copy, proceed):
        await bitmap_files.drop(copy, bitmap_files.ours)
    return complete


def _take(path: Path) -> None:
    partial_path(path).chmod(PRIVATE_MODE)
    commit_partial(path)
