"""Reads a restored VM's files from a backup store, and stages them on this node.

The files stay in a staging directory until the command that records the restore is committed.
"""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups import transfer
from blixard.backups.concurrency import run_concurrently
from blixard.backups.manifest import LIST_SPAN_BYTES, ManifestBody, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.raw_file import RawFile
from blixard.backups.reading import ContentReader, Run
from blixard.backups.store_handle import StoreHandle
from blixard.backups.transfer import Checkpoint, Transfer, open_reader
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.bulk.space import Storage
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import DiskWriter
from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import file_errors, fsync_path
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.images.blobs.errors import free_bytes
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import ProgressListener
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState, tpm_in
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.pool import describe_pool
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.reconcile.pools.reserve import reserve_bytes
from blixard.services.backup.restore_image import restore_image
from blixard.services.base.node_context import NodeContext
from blixard.services.staging.restore_journal import (
    Journal,
)
from blixard.services.staging.restore_staging import (
    StagedRestore,
    discard_interrupted,
    find_interrupted,
    run_file_io,
    stage_restore,
)
from blixard.state.pools.disks import StoredDisk, is_shared
from blixard.state.replication.old_disk_contents import disk_pools

_CONCURRENT_WRITES = 8
"""Writes per batch. Each of the many short runs of zeros is a round trip to Ceph."""


class ReplacedDisks(NamedTuple):
    """The disks that a restore replaces, and whether it deletes them instead of keeping them."""

    disks: Sequence[StoredDisk] = ()
    are_discarded: bool = False


class RestoreWriter:
    """Writes the content of a backup to this node's disk.

    Methods raise `CorruptDataError` if the backup is damaged.

    :param pools: the pool of each disk that is written, with the root disk first.
    :param is_cancelled: returns whether an operator has cancelled the restore. With None, the
        restore neither continues an earlier attempt nor keeps its files for a retry.
    """

    def __init__(
        self,
        node_ctx: NodeContext,
        handle: StoreHandle,
        body: ManifestBody,
        progress: ProgressListener,
        pools: Sequence[str],
        is_cancelled: Callable[[], bool] | None = None,
        replaced: ReplacedDisks | None = None,
    ) -> None:
        self._replaced = replaced or ReplacedDisks()
        self._node_ctx, self._handle, self._body, self._progress = node_ctx, handle, body, progress
        self._done_bytes = self._total_bytes = 0
        self._pools, self._paths = pools, node_ctx.disk_paths
        self._is_cancelled, self._key = is_cancelled, ""
        self._reader: ContentReader
        self._displaced: list[Staging] = []
        """The interrupted restores whose space this restore needs."""
        self._staged_image_bytes = 0
        """The data in the base image, if the image is downloaded to a file before its import."""

    async def check(self, only: Sequence[StoredContent] = ()) -> None:
        """Raise for known damage or a lack of disk space, before gigabytes are written.

        This method must be called first.

        :param only: the contents that will be written to a single volume; empty for all disks.
        """
        body = self._body
        disks = only or [body.root, *(volume.content for volume in body.volumes)]
        self._reader = await self._handle.run(open_reader)
        if self._is_cancelled is not None:
            self._key = await in_thread(partial(_digest, (body, only, self._pools)))
        sizes = [await self._data_bytes(content) for content in disks]
        self._total_bytes = sum(sizes)
        for content in (body.variables, body.tpm):
            await self._data_bytes(content)
        has_image = await self._node_ctx.images.get(body.image.sha256) is not None
        image_bytes = 0 if has_image else await self._data_bytes(body.image.content)
        needed: Counter[str] = Counter()
        for pool, size in zip(self._pools, [sum(sizes)] if only else sizes, strict=True):
            needed[pool] += size
        others = await find_interrupted(self._node_ctx) if self._key else []
        if earlier := next((each for each in others if each[1].key == self._key), None):
            others.remove(earlier)
            needed.subtract(earlier[1].bytes_by_pool)
        for pool, size in needed.items():
            await self._check_space(pool, size, others)
        # An import cannot be continued, and the image of an imported VM can hold most of its data.
        is_in_bucket = self._handle.name in self._node_ctx.backups.buckets
        is_worth_staging = is_in_bucket and image_bytes > transfer.CHECKPOINT_BYTES
        if is_worth_staging and needed[""] + 2 * image_bytes <= await self._free_bytes(""):
            self._staged_image_bytes = image_bytes

    async def certainly_fits(self) -> bool:
        """Return whether the disks fit even if all of their block lists are full. Reads nothing."""
        contents = [self._body.root, *(volume.content for volume in self._body.volumes)]
        needed: Counter[str] = Counter()
        for pool, content in zip(self._pools, contents, strict=True):
            needed[pool] += len(content.lists) * LIST_SPAN_BYTES
        for pool, size in needed.items():
            free = await self._free_bytes(pool)
            if size + current_job().claim(await self._storage(pool), size, free) > free:
                return False
        return True

    @asynccontextmanager
    async def stage(self, staging_id: str, volumes: Sequence[str]) -> AsyncIterator[StagedRestore]:
        """Provide the staging directory. An earlier attempt's IDs take the place of these IDs."""
        for staging in self._displaced:
            await discard_interrupted(self._node_ctx, staging)
        journal, is_cancelled = Journal(self._key, tuple(volumes)), self._is_cancelled
        async with stage_restore(
            self._node_ctx, staging_id, journal, is_cancelled or (lambda: True)
        ) as stage:
            yield stage

    async def _data_bytes(self, content: StoredContent) -> int:
        return await self._handle.run(lambda _: self._reader.data_bytes(content))

    async def _free_bytes(self, pool: str, *, discarding: bool = False) -> int:
        """Return a pool's free space above its reserve.

        :param discarding: the replaced disks are deleted afterwards, which refills the reserve.
        """
        state, node = self._paths.state, self._node_ctx.node
        if self._has_files(pool):
            free = await run_file_io(partial(free_bytes, self._paths.layout(pool).vms))
        else:
            free = state.pools[pool].reports[node].free_mib * MIB
        reserve = await reserve_bytes(self._paths, pool)
        for disk in self._replaced.disks if discarding else ():
            if disk.location.pool == pool:
                path = str(self._paths.disk(disk))
                reserve -= await self._node_ctx.hypervisor().storage(path).used_bytes(path)
        return max(free - max(reserve, 0), 0)

    async def _ways_to_make_room(self, pool: str, needed_bytes: int) -> str:
        """Name the data that the caller can give up, as further alternatives of a remedy."""
        state, node, ways = self._paths.state, self._node_ctx.node, ""
        if any(
            pool in disk_pools(state, old).values() and (old.node == node or is_shared(state, pool))
            for old in state.old_disks.values()
        ):
            ways += ", or delete old disks that 'blixard vm old-disk list' shows"
        if needed_bytes <= await self._free_bytes(pool, discarding=True):
            ways += ", or give up the VM's current disks with --discard-disks"
        return ways

    def _has_files(self, pool: str) -> bool:
        record = self._paths.state.pools.get(pool)
        return record is None or record.spec.capabilities.files

    async def _storage(self, pool: str) -> Storage:
        if self._has_files(pool):
            return (await run_file_io(self._paths.layout(pool).vms.stat)).st_dev
        return pool

    async def _check_space(
        self, pool: str, needed_bytes: int, interrupted: Sequence[tuple[Staging, Journal]]
    ) -> None:
        storage = await self._storage(pool)
        free = await self._free_bytes(pool, discarding=self._replaced.are_discarded)
        claimed = current_job().claim(storage, needed_bytes, free)
        for staging, journal in interrupted:
            if needed_bytes + claimed > free and pool in journal.bytes_by_pool:
                free += journal.bytes_by_pool[pool]
                self._displaced.append(staging)
                claimed = current_job().claim(storage, needed_bytes, free)
        # Refuse a restore that does not fit, because a full disk would pause the guests that run on
        # this node.
        if needed_bytes + claimed > free:
            reserve = await reserve_bytes(self._paths, pool)
            remedy = "choose another node or pool"
            remedy += await self._ways_to_make_room(pool, needed_bytes + claimed)
            if claimed:
                remedy += f", or wait for the running jobs, which need {format_bytes(claimed)} more"
            if reserve:
                remedy += (
                    f". Another {format_bytes(reserve)} must stay free: see "
                    "'blixard cluster placement --free-disk'"
                )
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"the backup's disks need {format_mib(-(-needed_bytes // MIB))}, and "
                f"{self._node_ctx.node} has {format_mib(free // MIB)} free in "
                f"{describe_pool(pool)}: {remedy}",
                field="node",
            )

    async def import_image(self, stage: StagedRestore) -> StoredImage:
        """Import the backup's image into this node's image store, unless it is already there."""
        image, images = self._body.image, self._node_ctx.images
        if image.sha256 == EMPTY_BASE_SHA256:
            await create_if_empty_base(images.path(image.sha256))
            return StoredImage(
                sha256=image.sha256,
                size_bytes=0,
                allocated_bytes=0,
                format=image.format,
                virtual_size_bytes=0,
            )
        if (stored := await images.get(image.sha256)) is not None:
            return stored
        if not self._staged_image_bytes:
            self._total_bytes += image.content.size_bytes
            return await restore_image(
                images, self._handle, self._reader, image, self._add_progress
            )
        self._total_bytes += self._staged_image_bytes
        await self._download_image(stage)
        with file_errors(f"reading {stage.image_file}"):
            fd = await in_thread(partial(os.open, stage.image_file, os.O_RDONLY), undo=os.close)
            with closing_fd(fd):
                return await images.import_fd(
                    fd, declared_format=image.format.value, expected_sha256=image.sha256
                )

    async def _download_image(self, stage: StagedRestore) -> None:
        path, content = stage.image_file, self._body.image.content
        start = await stage.checkpoint_of(path, "")
        await run_file_io(partial(path.touch, mode=0o600))
        await run_file_io(partial(os.truncate, path, content.size_bytes))

        async def save(checkpoint: Checkpoint) -> None:
            await run_file_io(partial(fsync_path, path))
            await stage.save(path, "", checkpoint)

        with file_errors(f"writing {path}"), closing(await RawFile.open(path, os.O_RDWR)) as file:
            async with current_job().writing(path):
                await self._transfer(content, file.write_zeros, start, save, file)

    async def write_disks(self, stage: StagedRestore, spec: VmSpec) -> None:
        """Write the root disk, the volumes, the UEFI variables and the TPM state."""
        body, (root_pool, *pools) = self._body, self._pools
        disk = await run_file_io(
            partial(stage.staging.add_root_disk, self._paths.disk_layout(root_pool))
        )
        overlay = replace(self._overlay(disk), has_subclusters=spec.has_subclusters)
        await self._write_disk(stage, disk, root_pool, body.root, overlay)
        for uuid, volume, pool in zip(stage.journal.volumes, body.volumes, pools, strict=True):
            await self.write_volume(stage, uuid, volume.content, pool)
        state = await self.read_boot_state(spec)
        await run_file_io(
            partial(nvram_tpm.write, stage.staging.files, state, secure_boot=spec.secure_boot)
        )

    async def read_boot_state(self, spec: VmSpec) -> BootState:
        """Return the UEFI variables and the TPM state. Does not need `check`."""
        reader, contents = (
            await self._handle.run(open_reader),
            (self._body.variables, self._body.tpm),
        )
        variables, tpm = await self._handle.run(
            lambda _: [reader.read_span(content, 0) for content in contents]
        )
        if tpm_in(tpm) != tpm:
            raise CorruptDataError("contains a TPM state that swtpm did not write")
        return BootState(variables=variables, tpm=tpm if spec.tpm else b"")

    async def write_volume(
        self, stage: StagedRestore, uuid: str, content: StoredContent, pool: str
    ) -> None:
        """Write one of the backup's volumes, as the volume with that UUID."""
        await self._write_disk(stage, await self._add_volume(stage, uuid, pool), pool, content)

    async def write_root_as_volume(self, stage: StagedRestore, uuid: str, pool: str) -> None:
        """Write the root disk, merged with its image, as the volume with that UUID."""
        stored = await self.import_image(stage)
        path, hypervisor = await self._add_volume(stage, uuid, pool), self._node_ctx.hypervisor()
        if await stage.checkpoint_of(path, pool) is None:
            await hypervisor.storage(str(path)).remove_volume(str(path))  # of an earlier attempt
            async with self._node_ctx.image_ports.image_replicas.hold_imported(stored.sha256):
                await hypervisor.create_volume_from_image(self._overlay(path))
        await self._write_disk(stage, path, pool, self._body.root, prefilled=True)

    async def _add_volume(self, stage: StagedRestore, uuid: str, pool: str) -> Path:
        layout = self._paths.disk_layout(pool)
        return await run_file_io(partial(stage.staging.add_volume, uuid, layout))

    def _overlay(self, path: Path) -> Overlay:
        body = self._body
        return Overlay(
            path=str(path),
            base_path=str(self._node_ctx.images.path(body.image.sha256)),
            base_format=body.image.format.value,
            size_bytes=body.root.size_bytes,
        )

    async def _write_disk(
        self,
        stage: StagedRestore,
        path: Path,
        pool: str,
        content: StoredContent,
        base: Overlay | None = None,
        *,
        prefilled: bool = False,
    ) -> None:
        """Write a disk.

        :param prefilled: the file already holds the image's data. The backup's runs of zeros must
            then be written too, to overwrite that data.
        """
        hypervisor, start = self._node_ctx.hypervisor(), await stage.checkpoint_of(path, pool)
        async with hypervisor.write_disk(str(path), content.size_bytes, base=base) as writer:

            async def save(checkpoint: Checkpoint) -> None:
                await writer.flush()
                await stage.save(path, pool, checkpoint)

            write = partial(write_runs, writer, with_zeros=base is not None or prefilled)
            done_bytes = self._done_bytes + (0 if start is None else start.data_bytes)
            await self._transfer(content, write, start, save, writer)
        if not self._has_files(pool):
            current_job().fill(pool, self._done_bytes - done_bytes)

    async def _transfer(
        self,
        content: StoredContent,
        write: Callable[[list[Run]], Awaitable[None]],
        start: Checkpoint | None,
        save: Callable[[Checkpoint], Awaitable[None]],
        disk: DiskWriter | RawFile,
    ) -> None:
        if start is not None:
            self._add_progress(start.data_bytes)
        copy = Transfer(write, self._add_progress, start, save if self._key else None)
        await copy.run(self._handle, self._reader, content, disk)

    def _add_progress(self, done_bytes: int) -> None:
        self._done_bytes += done_bytes
        self._progress(self._done_bytes, self._total_bytes)


async def write_runs(writer: DiskWriter, runs: list[Run], *, with_zeros: bool) -> None:
    """Write one batch. Runs of zeros are needed only where they cover an image's data."""

    async def write_run(run: Run) -> None:
        if run.data is not None:
            await writer.write(run.offset, run.data)
        else:
            await writer.zero(run.offset, run.length)

    if remaining := [run for run in runs if run.data or (run.data is None and with_zeros)]:
        await run_concurrently(remaining, run_job=write_run, concurrency=_CONCURRENT_WRITES)


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value)).hexdigest()
