"""Implements the libvirt backend's calls that move a disk to another storage pool."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.bulk.external import ExternalCopy
from blixard.hypervisor.contract.backend import Overlay, ProgressCallback
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.disks.clone import allocated_bytes, check_free_space
from blixard.hypervisor.disks.overlay import create_overlay, read_header
from blixard.hypervisor.disks.snapshot_copy import copy_snapshots
from blixard.hypervisor.disks.volume_files import create_volume
from blixard.hypervisor.host.check import check_disk_path, check_path, check_uuid
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints import job_pause
from blixard.hypervisor.libvirt.checkpoints.activation import activate_disks
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import block_copy
from blixard.hypervisor.libvirt.live_cache import end_unsafe_direct_io
from blixard.hypervisor.storage.copying import base_bytes
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

POLL_SECONDS = 0.1
"""libvirt has no event for the progress of a block copy."""
_REASON = "a disk is moving to another pool"


@dataclass(frozen=True)
class PoolCalls:
    """Implements the moves of `blixard.hypervisor.contract.pools.PoolBackend`."""

    client: LibvirtClient
    exports: CheckpointExports

    async def move_disk(self, move: DiskMove, on_progress: ProgressCallback) -> bool:
        check_disk_path("source", move.source)
        check_disk_path("target", move.target)
        if not move.uuid:
            await self.exports.before_writing(move.source)
            return await self.client.storage.move_idle_disk(move, on_progress)
        work = self._move_disk(move, on_progress)
        with file_errors(f"moving {move.source}"):
            return await self.client.serial.run(check_uuid(move.uuid), work, cancellable=True)

    async def finish_disk_move(self, uuid: str, directory: str) -> None:
        files = VmFiles(Path(check_path("directory", directory)))
        if await asyncio.to_thread(files.move_note.exists):
            with file_errors("resuming the guest after a disk move"):
                await self.client.serial.run(check_uuid(uuid), self._finish_disk_move(uuid, files))

    async def _finish_disk_move(self, uuid: str, files: VmFiles) -> None:
        async def call(step: Callable[..., None]) -> None:
            work = partial(step, uuid=uuid, owner=self.client.owner, files=files)
            await self.client.guest_pool.call(f"resume domain {uuid}", work)

        await call(block_copy.end_pause)
        # A backup or a replication can begin after the pivot, and QEMU then refuses a block copy.
        await self.exports.end_readers(uuid, _REASON)
        await call(block_copy.finish)

    async def _move_disk(self, move: DiskMove, on_progress: ProgressCallback) -> bool:
        state, is_to_file = await self._call(move, block_copy.inspect), not is_rbd(move.target)
        if move.may_start and not state.has_pivoted and state.progress is None:
            await self.exports.before_disk_change(move.uuid, _REASON)
            if not state.is_open:
                await self.exports.release_files(move.uuid, _REASON)
                return await self.client.storage.move_idle_disk(move, on_progress)
            if not await self._create_target(move, on_progress):
                return False
            if move.overlay is not None and is_to_file and not state.has_base:
                await self._hide_base(move.overlay)
            find_connection = self.client.storage.rbd.connection
            start = partial(block_copy.start, activate=activate_disks)
            await self._call(move, partial(start, find_connection=find_connection))
            state = await self._call(move, block_copy.inspect)
        elif state.progress is not None:
            # A daemon that was killed may have left the copy paused.
            await self._set_paused(move, is_paused=False)
        is_cancelled, copy = False, ExternalCopy(lambda paused: self._set_paused(move, paused))
        earlier_bytes = 0 if state.progress is None or move.may_start else state.progress[0]
        async with current_job().writing(Path(move.target)) if is_to_file else nullcontext():
            while state.progress is not None:
                is_cancelled = is_cancelled or not await on_progress(*state.progress)
                if is_cancelled or state.is_ready:
                    await copy.resume()
                if is_cancelled:
                    await self._call(move, block_copy.cancel)
                elif state.is_ready:
                    pivot = partial(block_copy.pivot, adjust_cache=end_unsafe_direct_io)
                    await self._call(move, pivot)
                else:
                    await copy.advance(state.progress[0] - earlier_bytes)
                    await asyncio.sleep(POLL_SECONDS)
                state = await self._call(move, block_copy.inspect)
        if move.may_start and not (state.has_pivoted or is_cancelled):
            if not state.is_open:
                raise BlixardError(Code.CONFLICT, "the guest stopped during the copy")
            message = "the copy failed: check the free space and the health of both pools"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        return state.has_pivoted

    async def _set_paused(self, move: DiskMove, is_paused: bool) -> None:
        call = partial(job_pause.set_paused, uuid=move.uuid, owner=self.client.owner)
        await self.client.guest_pool.call(
            f"move a disk of domain {move.uuid}",
            partial(call, id_prefix=job_pause.COPY, is_paused=is_paused),
        )

    async def _create_target(self, move: DiskMove, on_progress: ProgressCallback) -> bool:
        storage = self.client.storage
        if not (is_rbd(move.source) or is_rbd(move.target)):
            return await _create_target_file(move, on_progress)
        size_bytes = await storage.prepare_move(move)
        if is_rbd(move.source):
            # A QEMU that was built for Ceph 16, as in Debian 12, takes all of a clone for data. The
            # copy would then allocate the disk's whole virtual size.
            await storage.rbd.image(move.source).flatten()
        if move.overlay is None or is_rbd(move.target):
            await storage.driver(move.target).create_volume(move.target, size_bytes)
        else:
            await create_overlay(move.overlay, size_bytes)
        return True

    async def _hide_base(self, overlay: Overlay) -> None:
        """Fill the range of a new overlay's base image with zeros.

        QEMU opens the target of a full copy without its base image, and may skip what already reads
        as zeros. After the guest's next start, the image's data would appear in those places.
        """
        driver, covered_bytes = self.client.storage.directory, await base_bytes(overlay)
        size_bytes = await driver.size(overlay.path) or overlay.size_bytes
        async with driver.open_writer(overlay.path, size_bytes, overlay) as writer:
            await writer.zero(0, covered_bytes)

    async def _call(self, move: DiskMove, step: Callable[..., T]) -> T:
        call = partial(step, move=move, owner=self.client.owner)
        return await self.client.guest_pool.call(f"move a disk of domain {move.uuid}", call)


async def _create_target_file(move: DiskMove, on_progress: ProgressCallback) -> bool:
    """Create the file for the block copy, with the disk's snapshots. Return False if cancelled."""
    source, target = Path(move.source), Path(move.target)

    def prepare() -> tuple[int, bool]:
        make_directory(target.parent)
        used_bytes, header = allocated_bytes(source), read_header(source)
        assert header is not None, "`allocated_bytes` has found the file"
        # In the copy, the current content shares no clusters with the snapshots.
        unshared_bytes = min(used_bytes, header.size_bytes) if header.snapshots else 0
        check_free_space(target.parent, used_bytes + unshared_bytes, 0)
        return header.size_bytes, bool(header.snapshots)

    size_bytes, has_snapshots = await asyncio.to_thread(prepare)
    if has_snapshots:
        return await copy_snapshots(source, target, on_progress)
    if move.overlay is None:
        await create_volume(target, size_bytes)
    else:
        await create_overlay(move.overlay, size_bytes)
    return True
