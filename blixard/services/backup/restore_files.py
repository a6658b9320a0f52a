"""Reads a restored VM's files from a backup store, and stages them on this node.

The files stay in a staging directory until the command that records the restore is committed.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups import contents
from blixard.backups.concurrency import run_concurrently
from blixard.backups.manifest import LIST_SPAN_BYTES, ManifestBody, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import READ_BYTES_MAX
from blixard.hypervisor.disks.staging import STALE_SECONDS, Staging, find_stale
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import file_errors
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.images.blobs.errors import free_bytes
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import ProgressListener
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState, tpm_in
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.pool import describe_pool
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.services.backup.staged_images import discard_images
from blixard.services.base.node_context import NodeContext
from blixard.state.pools.disks import problem_on

T = TypeVar("T")

_log = structlog.get_logger(__name__)

_DEFINITE_FAILURE_CODES = set(Code) - {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.INTERNAL}
"""The errors which guarantee that a proposed command has not been and will not be applied."""
_CLEANUP_RETRY_SECONDS = 35.0
"""Ceph refuses to remove an image for 30 s after the process that wrote to it was killed."""
_restores_in_progress: set[str] = set()


class RestoreWriter:
    """Writes the content of a backup to this node's disk.

    Methods raise `CorruptDataError` if the backup is damaged.

    :param pools: the pool of each disk that is written, with the root disk first.
    """

    def __init__(
        self,
        node_ctx: NodeContext,
        handle: StoreHandle,
        body: ManifestBody,
        progress: ProgressListener,
        pools: Sequence[str],
    ) -> None:
        self._node_ctx, self._handle, self._body, self._progress = node_ctx, handle, body, progress
        self._done_bytes = self._total_bytes = 0
        self._pools, self._paths = pools, node_ctx.disk_paths

    async def check(self, only: Sequence[StoredContent] = ()) -> None:
        """Raise for known damage or a lack of disk space, before gigabytes are written.

        :param only: the contents that will be written to a single volume; empty for all disks.
        """
        body = self._body
        disks = only or [body.root, *(volume.content for volume in body.volumes)]
        sizes = await self._handle.run(
            lambda store: [contents.data_bytes(store.chunks, content) for content in disks]
        )
        self._total_bytes = sum(sizes)
        other_contents = [body.variables, body.tpm]
        if await self._node_ctx.images.get(body.image.sha256) is None:
            other_contents.append(body.image.content)
        for content in other_contents:
            await self._handle.run(partial(_check_known_damage, content=content))
        needed: Counter[str] = Counter()
        for pool, size in zip(self._pools, [sum(sizes)] if only else sizes, strict=True):
            needed[pool] += size
        for pool, size in needed.items():
            await self._check_space(pool, size)

    async def _check_space(self, pool: str, needed_bytes: int) -> None:
        record = self._paths.state.pools.get(pool)
        if record is None or record.spec.capabilities.files:
            free = await _run_file_io(partial(free_bytes, self._paths.layout(pool).vms))
        else:
            free = record.reports[self._node_ctx.node].free_mib * MIB
        # Refuse a restore that does not fit, because a full disk would pause the guests that run on
        # this node.
        if needed_bytes > free:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"the backup's disks need {format_mib(-(-needed_bytes // MIB))}, and "
                f"{self._node_ctx.node} has {format_mib(free // MIB)} free in "
                f"{describe_pool(pool)}: choose another node or pool",
                field="node",
            )

    async def import_image(self) -> StoredImage:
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
        self._total_bytes += image.content.size_bytes
        upload = await images.begin(
            size=None, declared_format=image.format.value, expected_sha256=image.sha256
        )
        async with upload:
            for list_index in range(-(-image.content.size_bytes // LIST_SPAN_BYTES)):
                data = await self._handle.run(
                    partial(_read_span, content=image.content, index=list_index)
                )
                await upload.write(data)
                self._add_progress(len(data))
            return await upload.commit()

    async def write_disks(self, staging: Staging, volumes: Sequence[str], spec: VmSpec) -> None:
        """Write the root disk, the volumes, the UEFI variables and the TPM state.

        :param volumes: the UUIDs of the restored volumes.
        """
        body, (root_pool, *pools) = self._body, self._pools
        disk = await _run_file_io(
            partial(staging.add_root_disk, self._paths.disk_layout(root_pool))
        )
        overlay = replace(self._overlay(disk), has_subclusters=spec.has_subclusters)
        await self._write_disk(disk, body.root, overlay)
        for uuid, volume, pool in zip(volumes, body.volumes, pools, strict=True):
            await self.write_volume(staging, uuid, volume.content, pool)
        variables, tpm = [
            await self._handle.run(partial(_read_span, content=content, index=0))
            for content in (body.variables, body.tpm)
        ]
        if tpm_in(tpm) != tpm:
            raise CorruptDataError("contains a TPM state that swtpm did not write")
        state = BootState(variables=variables, tpm=tpm if spec.tpm else b"")
        await _run_file_io(
            partial(nvram_tpm.write, staging.files, state, secure_boot=spec.secure_boot)
        )

    async def write_volume(
        self, staging: Staging, uuid: str, content: StoredContent, pool: str
    ) -> None:
        """Write one of the backup's volumes, as the volume with that UUID."""
        path = await _run_file_io(partial(staging.add_volume, uuid, self._paths.disk_layout(pool)))
        await self._write_disk(path, content, None)

    async def write_root_as_volume(self, staging: Staging, uuid: str, pool: str) -> None:
        """Write the root disk, merged with its image, as the volume with that UUID."""
        stored = await self.import_image()
        path = await _run_file_io(partial(staging.add_volume, uuid, self._paths.disk_layout(pool)))
        async with self._node_ctx.image_ports.image_replicas.hold_imported(stored.sha256):
            await self._node_ctx.hypervisor().create_volume_from_image(self._overlay(path))
        await self._write_disk(path, self._body.root, None, prefilled=True)

    def _overlay(self, path: Path) -> Overlay:
        body = self._body
        return Overlay(
            path=str(path),
            base_path=str(self._node_ctx.images.path(body.image.sha256)),
            base_format=body.image.format.value,
            size_bytes=body.root.size_bytes,
        )

    async def _write_disk(
        self, path: Path, content: StoredContent, base: Overlay | None, *, prefilled: bool = False
    ) -> None:
        """Write a disk.

        :param prefilled: the file already holds the image's data. The backup's runs of zeros must
            then be written too, to overwrite that data.
        """
        hypervisor = self._node_ctx.hypervisor()
        async with hypervisor.write_disk(str(path), content.size_bytes, base=base) as writer:

            async def write_span(list_index: int) -> None:
                runs = await self._handle.run(
                    lambda store: contents.read_runs(
                        store.chunks, content, list_index, READ_BYTES_MAX
                    )
                )
                for offset, run in runs:
                    if isinstance(run, bytes):
                        await writer.write(offset, run)
                        self._add_progress(len(run))
                    elif base is not None or prefilled:
                        await writer.zero(offset, run)

            await run_concurrently(sorted(content.lists), write_span)

    def _add_progress(self, done_bytes: int) -> None:
        self._done_bytes += done_bytes
        self._progress(self._done_bytes, self._total_bytes)


class StagedRestore:
    """The `Staging` directory of a restore in progress."""

    def __init__(self, node_ctx: NodeContext, staging_id: str) -> None:
        self._node_ctx = node_ctx
        self.staging = Staging(node_ctx.files.vms, staging_id)
        self.may_be_committed = False

    async def commit(self, propose: Callable[[], Awaitable[T]]) -> T:
        """Finish the staged files, and propose the command that records the restore.

        :raises BlixardError: if either step fails.
        """
        await _run_file_io(self.staging.finish)
        self.may_be_committed = True
        try:
            return await propose()
        except BlixardError as error:
            self.may_be_committed = error.code not in _DEFINITE_FAILURE_CODES
            raise

    async def keep_only_volumes(self) -> None:
        """Remove the staging directory but keep the volumes, for a restore that creates no VM."""
        recorded = {volume.uuid for volume in self._node_ctx.state_machine.state.volumes.values()}
        await _run_file_io(partial(self.staging.discard, recorded))


@asynccontextmanager
async def stage_restore(node_ctx: NodeContext, staging_id: str) -> AsyncIterator[StagedRestore]:
    """Provide an empty staging directory.

    The directory is removed on exit, unless the restore's command may have been committed.
    """
    stage = StagedRestore(node_ctx, staging_id)
    _restores_in_progress.add(staging_id)
    try:
        await _run_file_io(stage.staging.create)
        yield stage
    finally:
        _restores_in_progress.discard(staging_id)
        if not stage.may_be_committed:
            await _discard(node_ctx, stage.staging)


async def _discard(node_ctx: NodeContext, staging: Staging) -> None:
    try:
        await discard_images(node_ctx, staging)
    except BlixardError as error:
        # `remove_leftovers` tries again. This error must not hide why the restore has ended.
        _log.warning("failed to remove the images of a restore", error=str(error))
    else:
        await _run_file_io(staging.discard)


async def remove_leftovers(node_ctx: NodeContext) -> None:
    """Remove the files of restores that crashed or whose command was never committed."""
    stale = await _run_file_io(partial(find_stale, node_ctx.files.vms))
    stale = [staging for staging in stale if staging.id not in _restores_in_progress]
    if not stale:
        return
    await node_ctx.consensus.read_index()
    state = node_ctx.state_machine.state
    if state.restore_pause:
        return  # The restored state lacks the restores that were committed after its backup.
    referenced_ids = {vm.restoring.id for vm in state.vms.values() if vm.restoring is not UNSET}
    volumes = {volume.uuid for volume in state.volumes.values()}
    unavailable = [
        node_ctx.disk_paths.layout(name)
        for name, pool in state.pools.items()
        if pool.spec.includes(node_ctx.node) and problem_on(pool, node_ctx.node)
        if pool.spec.capabilities.files
    ]
    for staging in stale:
        awaits_pool = await _run_file_io(partial(any, map(staging.uses, unavailable)))
        if staging.id not in referenced_ids and not awaits_pool:
            await discard_images(node_ctx, staging, volumes)
            await _run_file_io(partial(staging.discard, volumes))
            _log.info("removed the files of an interrupted restore", id=staging.id)


async def remove_leftovers_periodically(node_ctx: NodeContext) -> None:
    """Run `remove_leftovers` now and then periodically."""
    while True:
        try:
            await remove_leftovers(node_ctx)
        except BlixardError as error:
            _log.warning("failed to remove the files of interrupted restores", error=str(error))
            await asyncio.sleep(min(_CLEANUP_RETRY_SECONDS, STALE_SECONDS))
        else:
            await asyncio.sleep(STALE_SECONDS)


async def _run_file_io(call: Callable[[], T]) -> T:
    with file_errors("cannot stage the restored files"):
        return await in_thread(call)


def _check_known_damage(store: OpenStore, content: StoredContent) -> None:
    contents.check_known_damage(store.chunks, content)


def _read_span(store: OpenStore, content: StoredContent, index: int) -> bytes:
    return contents.read_span(store.chunks, content, index)
