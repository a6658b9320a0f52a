"""Copies the disks for a clone if the source or the clone has a disk in an RBD pool.

The copies are independent of their source, so either VM can be deleted at any time. The root disk
is written under a temporary name, and renamed last. Its presence therefore proves that all disks
are complete.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.hypervisor.contract.checkpoints import DiskReader
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.clone import CloneStep, check_free_space, run_steps
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.layout import draft_path
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints import backup_job
from blixard.hypervisor.libvirt.checkpoints.backup_job import SourceState
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.model.errors import BlixardError, Code

_CHAIN = "clone"
_ROOT = ""


class RbdCloner:
    """Reads the source at a temporary checkpoint or at a snapshot, and writes new disks."""

    def __init__(self, client: LibvirtClient, exports: CheckpointExports) -> None:
        self._client = client
        self._storage = client.storage
        self._exports = exports
        self._copies = KeyedQueue()

    async def is_needed(self, domain: Domain, source: CloneSource) -> bool:
        """Return whether the source domain or the clone has an RBD disk."""
        copied = (domain.overlay.path, *source.volumes, *source.volumes.values())
        if any(map(is_rbd, copied)):
            return True
        find = partial(backup_job.has_rbd_disk, uuid=source.uuid, owner=self._client.owner)
        return await self._client.guest_pool.call(f"inspect domain {source.uuid}", find)

    async def clone(
        self, domain: Domain, source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        """Implement `Backend.clone_disks`."""
        return await self._copies.run(source.uuid, self._clone(domain, source, on_progress))

    async def _clone(
        self, domain: Domain, source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        root = domain.overlay.path
        driver = self._storage.driver(root)
        if await driver.exists(root):
            return True
        inspect = partial(backup_job.inspect_source, clone_source=source, owner=self._client.owner)
        state = await self._client.guest_pool.call(f"inspect domain {source.uuid}", inspect)
        copies = {**source.volumes, _ROOT: draft_path(root)}
        await self._remove(copies)
        is_complete = False
        try:
            async with self._open_source(source, state) as readers:
                await asyncio.to_thread(_prepare_directories, copies, readers, source.spare_bytes)
                steps: list[tuple[int, CloneStep]] = []
                for path, copy in copies.items():
                    base = domain.overlay if path == _ROOT else None
                    write = partial(self._storage.write_copy, readers[path], copy, base)
                    steps.append((_data_bytes(readers[path]), write))
                is_complete = await run_steps(steps, on_progress)
        finally:
            if not is_complete:
                with suppress(BlixardError):  # a retry or the clone's deletion removes the rest
                    await self._remove(copies)
        if is_complete:
            await driver.rename(copies[_ROOT], root)
        return is_complete

    async def _remove(self, copies: Mapping[str, str]) -> None:
        for copy in copies.values():
            await self._storage.driver(copy).remove_volume(copy)

    @asynccontextmanager
    async def _open_source(
        self, source: CloneSource, state: SourceState
    ) -> AsyncIterator[Mapping[str, DiskReader]]:
        """Yield a reader for each volume by path, and for the root disk under `_ROOT`."""
        async with AsyncExitStack() as stack:
            readers: dict[str, DiskReader] = {}
            if source.snapshot:
                for key, path in {
                    _ROOT: state.root,
                    **{path: path for path in source.volumes},
                }.items():
                    if not is_rbd(path):
                        raise _mixed_snapshot_error(source)
                    # A snapshot omits read-only volumes, which the guest cannot have changed.
                    snapshot = source.snapshot if path in state.writable_disks else ""
                    opened = self._storage.rbd.open_reader(path, snapshot)
                    readers[key] = await stack.enter_async_context(opened)
            else:
                stack.push_async_callback(self._delete_checkpoint, source.uuid)
                export = await stack.enter_async_context(
                    self._exports.checkpoint(source.uuid, _CHAIN, "", True, preemptible=False)
                )
                readers = {_ROOT: export.root, **export.volumes}
            if missing := sorted(source.volumes.keys() - readers.keys()):
                message = f"domain {source.uuid} is not using the volume {missing[0]}"
                raise BlixardError(Code.FAILED_PRECONDITION, message)
            yield readers

    async def _delete_checkpoint(self, uuid: str) -> None:
        with suppress(BlixardError):  # The source's next clone deletes the checkpoint instead.
            await self._exports.delete_chain(uuid, _CHAIN)


def _data_bytes(reader: DiskReader) -> int:
    return extents.total_bytes(extent for extent in reader.extents if not extent.zero)


def _prepare_directories(
    copies: Mapping[str, str], readers: Mapping[str, DiskReader], spare_bytes: int
) -> None:
    """Create the directories of the copies that are files, and check their free space. Blocks."""
    files = {path: Path(copy) for path, copy in copies.items() if not is_rbd(copy)}
    needed_bytes = sum(_data_bytes(readers[path]) for path in files)
    for file in files.values():
        with file_errors(f"preparing {file.parent}"):
            make_directory(file.parent)
            check_free_space(file.parent, needed_bytes, spare_bytes)


def _mixed_snapshot_error(source: CloneSource) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"snapshot {source.snapshot!r} includes disk files, so it cannot be cloned together with "
        "an RBD disk: clone the VM without a snapshot",
        field="snapshot",
    )
