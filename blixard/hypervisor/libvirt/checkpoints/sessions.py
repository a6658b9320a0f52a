"""Implements checkpoint read sessions for libvirt.

A checkpoint is a dirty bitmap in each of a domain's disk files, and a snapshot of each RBD disk. A
*chain* is the series of checkpoints of one consumer (backup or replication). A read session exports
the disks over NBD as they were at a checkpoint. See docs/design/replication.md#checkpoints.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import filterfalse
from pathlib import Path
from typing import NamedTuple

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.checkpoints import CheckpointExport, DiskReader, UnchangedDisks
from blixard.hypervisor.contract.freeze_backoff import FreezeBackoff
from blixard.hypervisor.disks import bitmap_files, nbd, qemu_nbd
from blixard.hypervisor.disks.bitmap_files import BitmapSelector
from blixard.hypervisor.disks.check import QUICK_CHECK_BYTES, damaged_disk_error, find_damage
from blixard.hypervisor.disks.checkpoint_names import OpenCheckpoint, chain_of, new_checkpoint_name
from blixard.hypervisor.disks.copy import PROBLEM_SAVED, cannot_copy_error
from blixard.hypervisor.disks.nbd import NbdClient
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.layout import is_overlay
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints import backup_job, bitmaps, pull_job
from blixard.hypervisor.libvirt.checkpoints.bitmaps import DomainDisks, ObservedDisk
from blixard.hypervisor.libvirt.checkpoints.disk_readers import (
    ExtentSelection,
    NbdReader,
    SnapshotReader,
    find_unchanged_files,
    is_unchanged,
)
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.checkpoints.rbd_checkpoints import RbdCheckpoints
from blixard.hypervisor.libvirt.checkpoints.scratch import ScratchSpace, wait_until_full
from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState

_log = structlog.get_logger(__name__)


class _TakenCheckpoint(NamedTuple):
    """A new checkpoint, with a reader for each disk file by path."""

    name: str
    disks: DomainDisks
    freeze_result: backup_job.FreezeResult
    boot_state: BootState
    file_readers: dict[str, NbdReader]


class CheckpointExports:
    """Takes checkpoints, and keeps their bitmaps valid across other operations on a domain.

    :param serial: the locks that serialize the calls for each domain.
    :param tpm_file: returns the path of a domain's TPM state, given its uuid.
    :param scratch_directory: the directory for scratch files; None for libvirt's own directory.
    """

    def __init__(
        self,
        jobs: BackupJobs,
        guest_pool: DedicatedPool,
        serial: KeyedQueue,
        owner: str,
        tpm_file: Callable[[str], Path],
        rbd: RbdCheckpoints,
        scratch_directory: Path | None = None,
    ) -> None:
        self._jobs = jobs
        self._guest_pool = guest_pool
        self._serial = serial
        self._owner = owner
        self._tpm_file = tpm_file
        self._rbd = rbd
        self._scratch_directory = scratch_directory
        self._exported_disks: dict[str, DomainDisks] = {}
        self._freeze_backoff = FreezeBackoff()

    @asynccontextmanager
    async def checkpoint(
        self, uuid: str, chain: str, since: str, quiesce: bool, *, preemptible: bool = True
    ) -> AsyncIterator[CheckpointExport]:
        """Implement CheckpointBackend.checkpoint. For `preemptible`, see `ReaderLock.begin`."""
        since = since if chain_of(since) == chain else ""
        async with self._jobs.reader_lock.acquire(uuid) as hold:
            taken = await self._serial.run(
                uuid,
                self._take_checkpoint(uuid, chain, since, quiesce, hold, preemptible=preemptible),
            )
            async with AsyncExitStack() as stack:
                try:
                    for reader in taken.file_readers.values():
                        await reader.find_extents()
                    rbd_readers = await stack.enter_async_context(
                        self._rbd.open_readers(taken.disks, taken.name, since, hold)
                    )
                except BlixardError:
                    hold.check()
                    raise
                readers: dict[str, DiskReader] = {**taken.file_readers, **rbd_readers}
                root, *volumes = taken.disks.paths
                yield OpenCheckpoint(
                    checkpoint=taken.name,
                    quiesced=taken.freeze_result.quiesced,
                    freeze_problem=taken.freeze_result.problem,
                    root=readers[root],
                    volumes={path: readers[path] for path in volumes},
                    boot_state=taken.boot_state,
                    stop_requested=hold.stop_requested,
                )

    async def find_unchanged(self, uuid: str, since: str) -> UnchangedDisks | None:
        """Implement CheckpointBackend.find_unchanged."""

        def examine(found: DomainDisks) -> UnchangedDisks | None:
            if found.files != found:
                return None
            for disk in found.disks:
                if is_overlay(Path(disk.path)):
                    return None
                if disk.read_only and not is_unchanged(found.directory, disk.path, since):
                    return None
            root, *volumes = found.disks
            sizes = {disk.path: disk.size_bytes for disk in volumes}
            return UnchangedDisks(root.size_bytes, sizes, self.read_boot_state(uuid, found))

        async def find() -> UnchangedDisks | None:
            query = partial(bitmaps.inspect_if_unwritten, uuid=uuid, owner=self._owner, since=since)
            found = await self._guest_pool.call(f"inspect the disks of domain {uuid}", query)
            return None if found is None else await asyncio.to_thread(examine, found)

        return await self._serial.run(uuid, find(), cancellable=True)

    async def chains(self, uuid: str) -> frozenset[str]:
        """Implement CheckpointBackend.chains."""
        query = partial(bitmaps.inspect_disks, uuid=uuid, owner=self._owner)
        observed = await self._serial.run(
            uuid,
            self._guest_pool.call(f"inspect the disks of domain {uuid}", query),
            cancellable=True,
        )
        observed = await self._rbd.with_checkpoints(observed)
        return frozenset(chain_of(name) for disk in observed.disks for name in disk.bitmaps) - {""}

    async def delete_chain(self, uuid: str, chain: str) -> None:
        """Implement CheckpointBackend.delete_chain."""

        async def end() -> None:
            await self._jobs.clean_up(uuid)
            disks = await self._drop_bitmaps(uuid, lambda name, _: chain_of(name) == chain)
            await self._rbd.drop(disks.paths, lambda name: chain_of(name) == chain)

        if chain in await self.chains(uuid):
            async with self._jobs.reader_lock.acquire(uuid):
                await self._serial.run(uuid, end())

    async def check_disk(self, uuid: str, path: Path, base_path: str) -> str:
        """Implement CheckpointBackend.check_disk for a disk of this domain."""

        async def check() -> str:
            query = partial(backup_job.is_active, uuid=uuid, owner=self._owner)
            in_use = await self._guest_pool.call(f"inspect domain {uuid}", query)
            return await find_damage(path, base_path=base_path, in_use=in_use)

        return await self._serial.run(uuid, check(), cancellable=True)

    async def before_disk_change(self, uuid: str, reason: str) -> None:
        """End read sessions and drop inconsistent bitmaps before disks are migrated or grown.

        The caller must hold the domain's lock in `serial`. So must the callers of `before_revert`,
        `release_files` and `before_volume_change`.
        """
        await self._jobs.interrupt(uuid, reason)
        await self._drop_bitmaps(uuid, bitmap_files.is_inconsistent)

    async def end_readers(self, uuid: str, reason: str) -> None:
        """End the domain's read session. The caller must hold the domain's lock in `serial`."""
        await self._jobs.interrupt(uuid, reason)

    async def before_revert(self, uuid: str, snapshot: str) -> None:
        """Drop all checkpoint bitmaps, because they do not record a revert's changes.

        The root disk's bitmaps are dropped first, because a volume's bitmap is used only if the
        root disk has a bitmap of the same name. If this method is interrupted, the remaining
        bitmaps of the volumes are therefore ignored.
        """
        query = partial(bitmaps.files_in_snapshot, uuid=uuid, owner=self._owner, snapshot=snapshot)
        reverted_paths = await self._guest_pool.call(
            f"inspect snapshot {snapshot!r} of domain {uuid}", query
        )
        if reverted_paths is None:
            return
        await self._jobs.interrupt(uuid, "the domain is being reverted to a snapshot")
        domain_disks = await self._drop_bitmaps(uuid, bitmap_files.is_checkpoint_bitmap)
        await self._rbd.drop(dict.fromkeys((*domain_disks.paths, *reverted_paths)), lambda _: True)
        for path in filterfalse(is_rbd, set(reverted_paths) - set(domain_disks.paths)):
            await bitmap_files.drop(Path(path), bitmap_files.is_checkpoint_bitmap)

    async def release_files(self, uuid: str, reason: str) -> None:
        """End the read session of a stopped domain.

        During such a session, qemu-nbd has the disk files open and no other process can write to
        them.
        """
        if (exported := self._exported_disks.get(uuid)) is not None and exported.domain_id is None:
            await self._jobs.reader_lock.end(uuid, reason)

    async def before_volume_change(self, domain: Domain, *, running: bool) -> None:
        """End a read session whose volumes differ from those in the new definition `domain`.

        :param running: True to end only a session of a running guest, False to end only a session
            of a stopped domain.
        """
        exported = self._exported_disks.get(domain.uuid)
        if exported is None or running != (exported.domain_id is not None):
            return
        if {disk.path for disk in exported.disks[1:]} != {disk.path for disk in domain.disks}:
            await self._jobs.interrupt(domain.uuid, "a volume is being attached or detached")

    async def before_writing(self, path: str) -> None:
        """End any read session that uses this file and belongs to a stopped domain.

        Call this before changing the file.
        """
        for uuid, exported in tuple(self._exported_disks.items()):
            if exported.domain_id is None and any(disk.path == path for disk in exported.disks):
                await self._jobs.reader_lock.end(uuid, "one of the disks is being modified")

    async def _drop_bitmaps(
        self,
        uuid: str,
        selector: BitmapSelector,
        check: Callable[[DomainDisks], Awaitable[None]] | None = None,
    ) -> DomainDisks:
        drop = partial(bitmaps.drop_live, uuid=uuid, owner=self._owner, selector=selector)
        domain_disks = await self._guest_pool.call(f"drop bitmaps of domain {uuid}", drop)
        if domain_disks.domain_id is None and check is not None:
            await check(domain_disks)
        for disk in domain_disks.disks if domain_disks.domain_id is None else ():
            if any(selector(*bitmap) for bitmap in disk.bitmaps.items()):
                await bitmap_files.drop(Path(disk.path), selector)
        return domain_disks

    async def _take_checkpoint(
        self,
        uuid: str,
        chain: str,
        since: str,
        quiesce: bool,
        hold: ReaderHold,
        *,
        preemptible: bool,
    ) -> _TakenCheckpoint:
        name = new_checkpoint_name(chain)

        def is_outdated(bitmap: str, consistent: bool) -> bool:
            return chain_of(bitmap) == chain and bitmap not in {since, name}

        # Register this callback first so that it runs last, after the files are released.
        hold.cleanup.callback(self._exported_disks.pop, uuid, None)
        try:
            await self._jobs.prepare(uuid, hold)
            domain_disks = await self._drop_bitmaps(
                uuid, bitmap_files.is_inconsistent, partial(_check_stopped_disks, since)
            )
            if any(is_overlay(Path(disk.path)) for disk in domain_disks.disks):
                message = f"the disks of domain {uuid} are being merged after a migration attempt"
                raise BlixardError(Code.CONFLICT, message)
            if domain_disks.saved:
                raise cannot_copy_error(uuid, PROBLEM_SAVED)
            domain_disks = await self._rbd.with_checkpoints(domain_disks)
            selections = await asyncio.to_thread(_choose_selections, domain_disks, since, name)
            await self._rbd.take_of_idle_disks(domain_disks, name)
            if domain_disks.domain_id is None:
                for disk in domain_disks.files.writable:
                    await bitmap_files.drop(Path(disk.path), is_outdated)
                freeze_result = backup_job.FreezeResult(quiesced=True, thawed=True)
                readers = await _export_stopped(domain_disks.files, name, since, selections, hold)
            else:
                freeze_result, readers = await self._export_running(
                    uuid, domain_disks, name, since, selections, hold, quiesce=quiesce
                )
                # Drop the old bitmaps only now, after the export has started, so that a failed
                # export leaves the chain intact.
                await self._drop_bitmaps(uuid, is_outdated)
            state = await asyncio.to_thread(self.read_boot_state, uuid, domain_disks)
        except BaseException:
            # Clean up before releasing the domain's lock.
            await hold.end("the checkpoint export failed to start")
            raise
        self._exported_disks[uuid] = domain_disks
        self._jobs.reader_lock.begin(uuid, hold, preemptible=preemptible)
        if readers:
            self._watch_files(uuid, domain_disks, readers[0], hold)
        by_path = dict(zip(domain_disks.files.paths, readers, strict=True))
        return _TakenCheckpoint(name, domain_disks, freeze_result, state, by_path)

    def _watch_files(
        self, uuid: str, domain_disks: DomainDisks, reader: NbdReader, hold: ReaderHold
    ) -> None:
        scratch = None
        if domain_disks.domain_id is not None:
            paths = pull_job.JobPaths(
                uuid, domain_disks.domain_id, domain_disks.name, self._jobs.directory
            )
            scratch = ScratchSpace(domain_disks, paths, self._scratch_directory).directory
        watch = spawn(
            _watch_export(hold, reader.connection, scratch),
            name="reading",
            on_failure=_log_unexpected_error,
        )
        hold.cleanup.callback(watch.cancel)

    async def _export_running(
        self,
        uuid: str,
        domain_disks: DomainDisks,
        name: str,
        since: str,
        selections: Mapping[str, ExtentSelection],
        hold: ReaderHold,
        *,
        quiesce: bool,
    ) -> tuple[backup_job.FreezeResult, list[NbdReader]]:
        assert domain_disks.domain_id is not None
        paths = pull_job.JobPaths(
            uuid, domain_disks.domain_id, domain_disks.name, self._jobs.directory
        )
        scratch = ScratchSpace(domain_disks, paths, self._scratch_directory)
        scratch_nodes = await scratch.create(hold.cleanup)
        chain = chain_of(name)
        suspension_reason = (
            self._freeze_backoff.suspension_reason(uuid, chain, time.monotonic()) if quiesce else ""
        )
        begin = partial(
            backup_job.take_checkpoint,
            owner=self._owner,
            domain_disks=domain_disks,
            paths=paths,
            scratch=scratch_nodes,
            name=name,
            since=since,
            incremental={
                disk
                for disk, selection in selections.items()
                if selection is ExtentSelection.CHANGED
            },
            quiesce=quiesce and not suspension_reason,
        )
        freeze_result = await self._guest_pool.call(
            f"take a checkpoint of domain {uuid}", begin, timeout_seconds=backup_job.TIMEOUT_SECONDS
        )
        if suspension_reason:
            freeze_result = freeze_result._replace(
                problem=freeze_result.problem or suspension_reason
            )
        elif quiesce and (freeze_result.quiesced or freeze_result.problem):
            problem = self._freeze_backoff.record(
                uuid, chain, freeze_result.problem, time.monotonic()
            )
            freeze_result = freeze_result._replace(problem=problem)
        if not freeze_result.thawed:
            self._jobs.schedule_cleanup()

        async def connect_export(disk: ObservedDisk, export: str, context: str) -> NbdClient:
            is_data = (export, context) == (disk.name, nbd.ALLOCATION)
            try:
                connection = await nbd.connect_client(
                    paths.local_path(paths.socket), disk.path, lendable=is_data
                )
            except OSError as error:
                raise bitmaps.power_changed_error(uuid) from error
            hold.cleanup.push_async_callback(connection.close)
            await connection.open(export, context)
            return connection

        readers: list[NbdReader] = []
        for disk in domain_disks.files.disks:
            selection, status_connection = selections[disk.name], None
            if selection is ExtentSelection.CHANGED:
                status_connection = await connect_export(
                    disk, disk.name, nbd.dirty_bitmap_context(pull_job.CHANGES_BITMAP)
                )
            elif selection is ExtentSelection.OWN:
                status_connection = await connect_export(disk, pull_job.OVERLAY_EXPORT, nbd.DEPTH)
            data = await connect_export(disk, disk.name, nbd.ALLOCATION)
            if disk.read_only:
                readers.append(NbdReader(data, status_connection, selection, hold))
                continue
            scratch_export = pull_job.scratch_export(disk)
            readers.append(
                SnapshotReader(
                    data,
                    status_connection,
                    selection,
                    hold,
                    scratch_connection=await connect_export(disk, scratch_export, nbd.ALLOCATION),
                    scratch_directory=scratch.directory,
                )
            )
        return freeze_result, readers

    def read_boot_state(self, uuid: str, domain_disks: DomainDisks) -> BootState:
        """Return a domain's firmware variables and TPM state. This call blocks."""
        variables = nvram_tpm.read(
            Path(domain_disks.nvram_path) if domain_disks.nvram_path else None
        )
        return BootState(variables=variables, tpm=nvram_tpm.read(self._tpm_file(uuid)))


async def _check_stopped_disks(since: str, domain_disks: DomainDisks) -> None:
    """Check the disks of a stopped domain for damage.

    This must come before any bitmap is written, because the write can extend a truncated file and
    so hide the damage.
    """
    for disk in domain_disks.files.disks:
        path = Path(disk.path)
        # Skip the slow check of a large file that has an intact bitmap. The bitmap shows that QEMU
        # closed the file cleanly. Besides, the caller will read only the changed blocks.
        if disk.bitmaps.get(since) and await asyncio.to_thread(_exceeds_quick_check, path):
            continue
        if problem := await find_damage(path):
            raise damaged_disk_error(path, problem)


def _exceeds_quick_check(path: Path) -> bool:
    try:
        return path.stat().st_size > QUICK_CHECK_BYTES
    except OSError:
        return False


def _choose_selections(
    domain_disks: DomainDisks, since: str, checkpoint: str
) -> dict[str, ExtentSelection]:
    """Choose which blocks to report for each disk, by target name. This call blocks."""
    root, *volumes = domain_disks.disks
    incremental = root.bitmaps.get(since, False)
    read_only = [disk.path for disk in volumes if disk.read_only and not is_rbd(disk.path)]
    unchanged = find_unchanged_files(domain_disks.directory, read_only, since, checkpoint)
    selections = {root.name: ExtentSelection.CHANGED if incremental else ExtentSelection.OWN}
    for disk in volumes:
        if incremental and disk.bitmaps.get(since, False):
            selections[disk.name] = ExtentSelection.CHANGED
        else:
            selections[disk.name] = (
                ExtentSelection.NONE
                if incremental and disk.path in unchanged
                else ExtentSelection.DATA
            )
    return selections


async def _export_stopped(
    domain_disks: DomainDisks,
    name: str,
    since: str,
    selections: Mapping[str, ExtentSelection],
    hold: ReaderHold,
) -> list[NbdReader]:
    servers = AsyncExitStack()
    hold.cleanup.push_async_callback(_stop_servers, servers)
    readers = []
    for disk in domain_disks.disks:
        path, selection = Path(disk.path), selections[disk.name]
        if not disk.read_only:
            await bitmap_files.add(path, name)
        contexts, options = [nbd.ALLOCATION], ["--read-only"]
        if selection is ExtentSelection.CHANGED:
            contexts.append(nbd.dirty_bitmap_context(since))
            options.append(f"--bitmap={since}")
        elif selection is ExtentSelection.OWN:
            contexts.append(nbd.DEPTH)
            options.append("--allocation-depth")
        data, *status_connections = await servers.enter_async_context(
            qemu_nbd.serve_disk(path, contexts, *options, lendable=True)
        )
        readers.append(
            NbdReader(data, status_connections[0] if status_connections else None, selection, hold)
        )
    return readers


async def _stop_servers(servers: AsyncExitStack) -> None:
    try:
        await servers.aclose()
    except BlixardError as error:
        # Only a warning, because the data that was already read is still valid.
        _log.warning("failed to close a checkpoint export: %s", error)


async def _watch_export(hold: ReaderHold, connection: NbdClient, scratch: Path | None) -> None:
    """End a session when QEMU exits or the scratch files are about to fill their file system."""
    if scratch is None:
        await connection.lost.wait()
    elif await wait_until_full(scratch, connection.lost):
        await hold.end(f"{scratch} is running out of space")
    await hold.end("QEMU stopped exporting the disks")


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while monitoring a checkpoint export", exc_info=error)
