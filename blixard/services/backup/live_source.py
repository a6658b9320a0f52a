"""Implements `LiveSource` for a backup in a store or a bucket."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups import pins
from blixard.backups.guest_disks import GuestDisks
from blixard.backups.manifest import (
    LIST_SPAN_BYTES,
    BackupLabel,
    Image,
    ManifestBody,
    StoredContent,
    Volume,
    blank_volume,
)
from blixard.backups.packs import CorruptDataError
from blixard.backups.reading import ContentReader, Run
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.transfer import Checkpoint, Transfer, open_reader
from blixard.images.blobs.empty_base import create_if_empty_base
from blixard.model.errors import BlixardError, Code
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.live_copy.source import CopyJob
from blixard.services.backup.restore_files import write_runs
from blixard.services.backup.restore_image import restore_image
from blixard.services.backup.selection import record_damage, recording_damage
from blixard.services.base.node_context import NodeContext

HEAD_START_SECONDS_PER_GIB = 0.8
"""A tenth of the time that the copy takes at 1 Gbit/s."""
HEAD_START_SECONDS_MAX = 30.0


def head_start_seconds(contents: Iterable[StoredContent]) -> float:
    """Return how long the guest may boot before the copy competes for the CPUs and the link."""
    gibibytes = sum(len(content.lists) for content in contents) * LIST_SPAN_BYTES / (1 << 30)
    return min(gibibytes * HEAD_START_SECONDS_PER_GIB, HEAD_START_SECONDS_MAX)


def source_parameters(backup: VmBackup, restored: ManifestBody) -> dict[str, str]:
    """Return the `LiveCopy.parameters` from which `BackupSource` finds a backup.

    :param restored: has the volumes that are copied. Unless those are the backup's first volumes,
        the parameter ``volumes`` lists their names, with an empty name for a blank volume.
    """
    found = {"store": backup.store, "backup": backup.id, "name": backup.name, "uuid": backup.uuid}
    names = tuple(volume.name for volume in restored.volumes)
    return found if names == backup.volumes[: len(names)] else found | {"volumes": ",".join(names)}


async def _checkpoint(job: CopyJob, disk: int) -> Checkpoint:
    return msgspec.json.decode(await job.checkpoint(disk) or b"{}", type=Checkpoint)


class _GuestJob:
    """The guest's own job on the store, because a job runs its calls one after another."""

    def __init__(self, handle: StoreHandle, local_image: Path | None) -> None:
        self.handle, self._local_image = handle, local_image
        self.has_failed = False
        self._disks: GuestDisks | None = None

    def disks(self, store: OpenStore, body: ManifestBody) -> GuestDisks:
        """Open the disks in the job's thread, where the work outlasts a cancelled read."""
        self._disks = self._disks or GuestDisks(store.backup_chunks, body, self._local_image)
        return self._disks


class BackupSource:
    """Reads the backup of a VM's live restore."""

    def __init__(self, node_ctx: NodeContext, vm: VmRecord) -> None:
        assert vm.live_copy is not UNSET
        self._node_ctx, self._copy, self._sha256 = node_ctx, vm.live_copy, vm.image_sha256
        parameters = vm.live_copy.parameters
        self._store = parameters["store"]
        self._label = BackupLabel(parameters["name"], parameters["uuid"], parameters["backup"])
        self._sizes_mib = [d.size_mib for d in vm.spec.disks if d.volume in self._copy.volumes]
        self._body: ManifestBody | None = None
        self._guest: _GuestJob | None = None
        self._opening, self._stack, self._is_closed = asyncio.Lock(), AsyncExitStack(), False
        self._done_bytes = self._image_bytes = 0
        self._disk_bytes: list[int] = []
        self._is_first_attempt = True
        self._has_guest_read_damage = False

    async def read(self, disk: int, offset: int, length: int) -> bytes:
        guest = await self._guest_job()

        def read_range(store: OpenStore) -> bytes:
            try:
                return guest.disks(store, self._body_in(store)).read(disk, offset, length)
            except CorruptDataError:
                # The copy may reach this chunk much later. Assess only once, because a failed read
                # is repeated often and a read-only store keeps no mark.
                if not self._has_guest_read_damage:
                    self._has_guest_read_damage = True
                    with suppress(OSError, BlixardError):
                        record_damage(store, self._label)
                raise

        try:
            with self._damage_errors():
                return await guest.handle.run(read_range)
        except BlixardError:
            guest.has_failed = True
            raise

    async def copy(self, job: CopyJob) -> None:
        with self._damage_errors():
            async with (
                self._node_ctx.backups.open_store(self._store) as handle,
                recording_damage(handle, self._label),
            ):
                body, reader = await handle.run(self._body_in), await handle.run(open_reader)
                contents = [body.root, *(volume.content for volume in body.volumes)]
                if self._is_first_attempt:
                    self._is_first_attempt = False
                    # No event marks the end of a boot, because a guest need not have an agent.
                    await asyncio.sleep(head_start_seconds(contents))
                self._disk_bytes = self._disk_bytes or await handle.run(
                    lambda _: [reader.data_bytes(content) for content in contents]
                )
                await job.claim_space(
                    [
                        max(size - (await _checkpoint(job, disk)).used_bytes, 0)
                        for disk, size in enumerate(self._disk_bytes)
                    ]
                )
                self._done_bytes = 0
                await self._copy_image(job, handle, reader, body.image)
                self._done_bytes = self._image_bytes
                for disk, content in enumerate(contents):
                    await self._copy_disk(job, handle, reader, disk, content)

    async def release(self) -> None:
        async with self._node_ctx.backups.open_store(self._store) as handle:
            await handle.run(lambda store: pins.unpin(store.directory, self._label, self._copy.id))

    async def close(self) -> None:
        async with self._opening:
            self._is_closed = True
            await self._stack.aclose()

    async def _guest_job(self) -> _GuestJob:
        async with self._opening:
            if self._is_closed:
                raise BlixardError(Code.UNAVAILABLE, "the live restore has stopped")
            if self._guest is None or self._guest.has_failed or self._guest.handle.is_hung:
                self._guest, images = None, self._node_ctx.images
                await self._stack.aclose()
                image = images.path(self._sha256) if await self._has_image() else None
                opening = self._node_ctx.backups.open_store(self._store)
                self._guest = _GuestJob(await self._stack.enter_async_context(opening), image)
            return self._guest

    async def _has_image(self) -> bool:
        is_empty = self._sha256 == EMPTY_BASE_SHA256
        return not is_empty and await self._node_ctx.images.is_intact(self._sha256)

    def _body_in(self, store: OpenStore) -> ManifestBody:
        store.backup_to_read = self._label
        if self._body is None:
            body = store.directory.read_manifest(self._label).body
            self._body = replace(body, volumes=self._copied_volumes(body))
        return self._body

    def _copied_volumes(self, body: ManifestBody) -> tuple[Volume, ...]:
        if (names := self._copy.parameters.get("volumes")) is None:
            return body.volumes[: len(self._copy.volumes)]
        saved = {volume.name: volume for volume in body.volumes}
        return tuple(
            saved[name] if name else blank_volume(size_mib)
            for name, size_mib in zip(names.split(","), self._sizes_mib, strict=True)
        )

    async def _copy_image(
        self, job: CopyJob, handle: StoreHandle, reader: ContentReader, image: Image
    ) -> None:
        """Import the base image if the node lacks it."""
        images = self._node_ctx.images
        if image.sha256 == EMPTY_BASE_SHA256 or await self._has_image():
            await create_if_empty_base(images.path(image.sha256))
            return
        self._image_bytes = image.content.size_bytes
        add_progress = partial(self._add_progress, job)
        await restore_image(images, handle, reader, image, add_progress, job.yield_to_guest)
        await self._node_ctx.image_ports.image_replicas.record(image.sha256)
        await self._node_ctx.image_ports.health.report(image.sha256, damaged=False)

    async def _copy_disk(
        self,
        job: CopyJob,
        handle: StoreHandle,
        reader: ContentReader,
        disk: int,
        content: StoredContent,
    ) -> None:
        start = await _checkpoint(job, disk)
        self._add_progress(job, start.data_bytes)
        async with job.write_disk(disk) as writer:

            async def write(runs: list[Run]) -> None:
                await write_runs(writer, runs, with_zeros=disk == 0)
                await job.yield_to_guest()

            async def save(checkpoint: Checkpoint) -> None:
                await job.save_checkpoint(disk, writer, msgspec.json.encode(checkpoint))

            transfer = Transfer(write, partial(self._add_progress, job), start, save)
            await transfer.run(handle, reader, content, writer)

    def _add_progress(self, job: CopyJob, done_bytes: int) -> None:
        self._done_bytes += done_bytes
        job.report(self._done_bytes, self._image_bytes + sum(self._disk_bytes))

    @contextmanager
    def _damage_errors(self) -> Iterator[None]:
        try:
            yield
        except CorruptDataError as error:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the backup {error}") from error
