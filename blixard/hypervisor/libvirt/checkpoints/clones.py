"""Implements Backend.clone_disks for a running guest, a stopped guest or a snapshot."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.bulk.external import ExternalCopy
from blixard.hypervisor.contract.backend import Domain, Overlay, ProgressCallback
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.disks import bitmap_files, rewrite
from blixard.hypervisor.disks import clone as disk_clone
from blixard.hypervisor.disks.clone import CloneStep, allocated_bytes, check_free_space
from blixard.hypervisor.disks.copy import copy_file
from blixard.hypervisor.disks.overlay import inspect_overlay
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, partial_path
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.libvirt.checkpoints import backup_job, job_pause
from blixard.hypervisor.libvirt.checkpoints.backup_job import SourceState
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool
from blixard.model.errors import BlixardError, Code

POLL_SECONDS = 0.1
FREE_BYTES_MIN = 256 << 20
"""A backup job is aborted if less space than this is free.

Each guest write waits until the job has copied the old block, so a full file system would stall the
guest.
"""

_SCRATCH = "copy.qcow2"


class DiskCloner:
    """Copies disks for clones.

    The copies of one source domain run one at a time, and never together with a checkpoint export
    of that domain.

    :param serial: the per-domain locks. A stopped source stays locked during the copy, so a start
        waits. A running source is locked only while its file systems are frozen, and can be stopped
        during the rest of the copy.
    """

    def __init__(
        self, jobs: BackupJobs, guest_pool: DedicatedPool, serial: KeyedQueue, owner: str
    ) -> None:
        self._jobs = jobs
        self._guest_pool = guest_pool
        self._serial = serial
        self._owner = owner
        self._copies = KeyedQueue()

    async def clone(
        self, domain: Domain, clone_source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        """Implement Backend.clone_disks."""
        return await self._copies.run(
            clone_source.uuid, self._clone(domain, clone_source, on_progress)
        )

    async def _clone(
        self, domain: Domain, clone_source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        if await disk_clone.clone_exists(domain, inspect_overlay):
            return True
        # End any backup job of an earlier attempt, which would keep writing to the clone's files.
        await self._serial.run(
            clone_source.uuid, self._jobs.clean_up(clone_source.uuid), cancellable=True
        )
        source_state = await self._inspect_source(clone_source)
        if clone_source.snapshot and source_state.root not in source_state.writable_disks:
            raise BlixardError(Code.CONFLICT, "the move of the root disk has not finished")
        root = Path(source_state.root)
        await asyncio.to_thread(disk_clone.check_files, root, domain, clone_source, inspect_overlay)
        at_rest = clone_source.snapshot or source_state.domain_id is None
        copy_disks = partial(
            self._copy_from_files if at_rest else self._copy_running,
            domain,
            clone_source,
            source_state,
            on_progress,
        )
        if not at_rest:
            return await disk_clone.create_atomically(domain, clone_source, copy_disks)
        # Hold the reader lock so that no checkpoint is taken during the copy. Taking a checkpoint
        # writes bitmaps to the files.
        async with self._jobs.reader_lock.acquire(clone_source.uuid):
            work = disk_clone.create_atomically(domain, clone_source, copy_disks)
            return await (
                work if clone_source.snapshot else self._serial.run(clone_source.uuid, work)
            )

    async def _inspect_source(self, clone_source: CloneSource) -> SourceState:
        inspect = partial(backup_job.inspect_source, clone_source=clone_source, owner=self._owner)
        return await self._guest_pool.call(
            f"inspect the disks of domain {clone_source.uuid}", inspect
        )

    async def _copy_from_files(
        self,
        domain: Domain,
        clone_source: CloneSource,
        source_state: SourceState,
        on_progress: ProgressCallback,
    ) -> bool:
        """Copy from the disk files, for a stopped domain or for a snapshot.

        A snapshot never changes, so it can be copied while the guest is using the files.
        """
        scratch = Path(domain.overlay.path).with_name(_SCRATCH)

        async def check_unchanged() -> None:
            current = await self._inspect_source(clone_source)
            if current.snapshots != source_state.snapshots or not (
                clone_source.snapshot or current.domain_id is None
            ):
                message = f"domain {clone_source.uuid} changed while its disks were being copied"
                raise BlixardError(Code.CONFLICT, message)

        async def extract(
            copy: Path, base: Overlay | None, on_step_progress: ProgressCallback
        ) -> bool:
            await check_unchanged()
            return await rewrite.extract(
                scratch, copy, on_step_progress, snapshot=clone_source.snapshot, overlay=base
            )

        await check_unchanged()
        files = {**clone_source.volumes, source_state.root: domain.overlay.path}
        sizes = await asyncio.to_thread(
            lambda: {path: allocated_bytes(Path(path)) for path in files}
        )
        steps: list[tuple[int, CloneStep]] = []
        scratch_bytes = 0
        for path, copy in files.items():
            size = sizes[path]
            if source_state.snapshots and path in source_state.writable_disks:
                overlay = domain.overlay if path == source_state.root else None
                is_stopped = not clone_source.snapshot
                steps.append(
                    (size, partial(copy_file, Path(path), scratch, expect_unchanged=is_stopped))
                )
                steps.append((size, partial(extract, Path(copy), overlay)))
                scratch_bytes = max(scratch_bytes, size)
            else:
                steps.append((size, partial(_copy_without_bitmaps, Path(path), Path(copy))))
        needed = sum(sizes.values()) + scratch_bytes
        await asyncio.to_thread(check_free_space, scratch.parent, needed, clone_source.spare_bytes)
        return await disk_clone.run_steps(steps, on_progress)

    async def _copy_running(
        self,
        domain: Domain,
        clone_source: CloneSource,
        source_state: SourceState,
        on_progress: ProgressCallback,
    ) -> bool:
        """Copy the disks of a running guest with a libvirt backup job.

        The job merges the base image into its copy of the root disk, so that copy is turned back
        into an overlay afterwards.
        """
        scratch = Path(domain.overlay.path).with_name(_SCRATCH)
        paths = (source_state.root, domain.overlay.base_path, *clone_source.volumes)
        sizes = await asyncio.to_thread(
            lambda: {path: allocated_bytes(Path(path)) for path in paths}
        )
        needed = sum(sizes.values()) + sizes[source_state.root]
        await asyncio.to_thread(check_free_space, scratch.parent, needed, clone_source.spare_bytes)
        if source_state.root not in source_state.writable_disks:
            message = (
                f"domain {clone_source.uuid} is running, but is not using its disk "
                f"{source_state.root}"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        files = {source_state.writable_disks[source_state.root]: scratch}
        read_only_steps: list[tuple[int, CloneStep]] = []
        for path, copy in clone_source.volumes.items():
            if path in source_state.writable_disks:
                files[source_state.writable_disks[path]] = Path(copy)
            else:
                read_only_steps.append(
                    (sizes[path], partial(_copy_without_bitmaps, Path(path), Path(copy)))
                )
        assert source_state.domain_id is not None
        job = partial(self._run_backup_job, clone_source.uuid, source_state.domain_id, files)
        steps: list[tuple[int, CloneStep]] = [
            (sum(sizes.values()) - sum(size for size, _ in read_only_steps), job),
            *read_only_steps,
            (
                sizes[source_state.root],
                partial(rewrite.create_thin_overlay, scratch, domain.overlay),
            ),
        ]
        return await disk_clone.run_steps(steps, on_progress)

    async def _run_backup_job(
        self, uuid: str, domain_id: int, files: dict[str, Path], on_progress: ProgressCallback
    ) -> bool:
        partials = {name: str(partial_path(path)) for name, path in files.items()}
        operation = f"copy the disks of domain {uuid}"
        begin = partial(
            backup_job.begin, uuid=uuid, owner=self._owner, domain_id=domain_id, files=partials
        )
        progress = partial(backup_job.progress, uuid=uuid, owner=self._owner, domain_id=domain_id)

        async def start_locked(hold: ReaderHold) -> None:
            try:
                await self._jobs.prepare(uuid, hold)
                freeze_result = await self._guest_pool.call(
                    operation, begin, timeout_seconds=backup_job.TIMEOUT_SECONDS
                )
            finally:
                self._jobs.reader_lock.begin(uuid, hold, preemptible=False)
            if not freeze_result.thawed:
                self._jobs.schedule_cleanup()

        async def set_paused(is_paused: bool) -> None:
            call = partial(job_pause.set_paused, uuid=uuid, owner=self._owner, is_paused=is_paused)
            await self._guest_pool.call(operation, partial(call, id_prefix=job_pause.BACKUP))

        # A speed limit in QEMU would also count the disks' unallocated ranges.
        job, copy = current_job(), ExternalCopy(set_paused)
        async with self._jobs.reader_lock.acquire(uuid) as reader_hold, AsyncExitStack() as stack:
            outputs = [
                await stack.enter_async_context(job.writing(partial_path(path)))
                for path in files.values()
            ]
            await self._serial.run(uuid, start_locked(reader_hold))
            while job_progress := await self._guest_pool.call(operation, progress):
                reader_hold.check()
                if not await on_progress(*job_progress):
                    return False
                for directory in {path.parent for path in files.values()}:
                    await asyncio.to_thread(check_free_space, directory, 0, FREE_BYTES_MIN)
                await asyncio.sleep(POLL_SECONDS)  # libvirt has no progress events
                await job.measure()
                await copy.advance(sum(file.grown_bytes for file in outputs))
            # Check that this clone still holds the reader lock. Otherwise its job was aborted, and
            # the job that libvirt reports as finished could belong to the lock's next holder.
            reader_hold.check()
        for path in files.values():
            await in_thread(partial(_commit_copy, path))
        return True


async def _copy_without_bitmaps(source: Path, copy: Path, on_progress: ProgressCallback) -> bool:
    """Copy a disk file and drop the bitmaps of the source's checkpoints from the copy."""
    if complete := await copy_file(source, copy, on_progress):
        await bitmap_files.drop(copy, bitmap_files.is_checkpoint_bitmap)
    return complete


def _commit_copy(path: Path) -> None:
    partial_path(path).chmod(PRIVATE_MODE)
    commit_partial(path)
