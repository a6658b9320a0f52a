"""Implements the checkpoints of RBD disks as RBD snapshots.

Ceph tracks the changes between snapshots, so such a checkpoint also survives a crash of QEMU or of
its host. A reader opens the snapshot itself, and does not involve the guest's QEMU.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.checkpoints import DiskReader, Extent, LentConnection
from blixard.hypervisor.disks.checkpoint_names import chain_of
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints.bitmaps import DomainDisks, ObservedDisk
from blixard.hypervisor.storage.copying import first_error
from blixard.hypervisor.storage.rbd import RbdDriver
from blixard.hypervisor.storage.rbd_images import CHECKPOINT_PREFIX
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)


def transaction_actions(domain_disks: DomainDisks, checkpoint: str) -> list[dict[str, object]]:
    """Return the actions that take the checkpoint of a running guest's RBD disks. No I/O.

    QEMU holds back the guest's requests until the transaction ends, so all disks are captured at
    the same point in time.
    """
    name = CHECKPOINT_PREFIX + checkpoint
    return [
        {"type": "blockdev-snapshot-internal-sync", "data": {"device": disk.node, "name": name}}
        for disk in domain_disks.writable
        if is_rbd(disk.path)
    ]


class RbdCheckpoints:
    """Lists, takes, reads and deletes the checkpoints of RBD disks. Disk files are skipped."""

    def __init__(self, driver: RbdDriver) -> None:
        self._driver = driver

    async def with_checkpoints(self, domain_disks: DomainDisks) -> DomainDisks:
        """Return the disks with the checkpoints of each RBD disk as its `bitmaps`."""

        async def complete(disk: ObservedDisk) -> ObservedDisk:
            if not is_rbd(disk.path):
                return disk
            return disk._replace(bitmaps=dict.fromkeys(await self._names(disk.path), True))

        disks = await asyncio.gather(*map(complete, domain_disks.disks))
        return domain_disks._replace(disks=tuple(disks))

    async def take_of_idle_disks(self, domain_disks: DomainDisks, checkpoint: str) -> None:
        """Take the checkpoint of the disks that `transaction_actions` does not cover."""
        for disk in domain_disks.disks:
            if is_rbd(disk.path) and (disk.read_only or domain_disks.domain_id is None):
                await self._driver.create_snapshot(disk.path, CHECKPOINT_PREFIX + checkpoint)

    @asynccontextmanager
    async def open_readers(
        self, domain_disks: DomainDisks, checkpoint: str, since: str, hold: ReaderHold
    ) -> AsyncIterator[dict[str, DiskReader]]:
        """Open the disks at a checkpoint, and delete the chain's outdated checkpoints meanwhile.

        :param domain_disks: the result of `with_checkpoints`, from before this checkpoint.
        """
        disks = [disk for disk in domain_disks.disks if is_rbd(disk.path)]
        async with AsyncExitStack() as stack:
            cleanup = spawn(
                self._drop_outdated(disks, chain_of(checkpoint), since),
                name="outdated checkpoints",
                on_failure=_log_unexpected_error,
            )
            stack.push_async_callback(asyncio.wait, {cleanup})
            readers: dict[str, DiskReader] = {}

            async def open_reader(disk: ObservedDisk) -> None:
                earlier = CHECKPOINT_PREFIX + since if since in disk.bitmaps else ""
                reader = await stack.enter_async_context(
                    self._driver.open_reader(disk.path, CHECKPOINT_PREFIX + checkpoint, earlier)
                )
                readers[disk.path] = _SessionReader(reader, hold)

            with first_error():
                async with asyncio.TaskGroup() as group:
                    for disk in disks:
                        group.create_task(open_reader(disk))
            hold.check()
            yield readers

    async def drop(self, paths: Iterable[str], is_selected: Callable[[str], bool]) -> None:
        """Delete the selected checkpoints."""
        for path in filter(is_rbd, paths):
            for name in filter(is_selected, await self._names(path)):
                await self._driver.delete_snapshot(path, CHECKPOINT_PREFIX + name)

    async def _drop_outdated(self, disks: Iterable[ObservedDisk], chain: str, since: str) -> None:
        async def drop(disk: ObservedDisk) -> None:
            try:
                for name in disk.bitmaps:
                    if chain_of(name) == chain and name != since:
                        await self._driver.delete_snapshot(disk.path, CHECKPOINT_PREFIX + name)
            except BlixardError as error:  # The chain's next checkpoint tries again.
                _log.warning("failed to delete an outdated checkpoint", error=error.message)

        # Ceph's monitors commit about once a second, and concurrent deletions share one commit.
        await asyncio.gather(*map(drop, disks))

    async def _names(self, path: str) -> list[str]:
        snapshots = await self._driver.image(path).snapshots()
        names = (
            name.removeprefix(CHECKPOINT_PREFIX)
            for name in snapshots
            if name.startswith(CHECKPOINT_PREFIX)
        )
        return list(filter(chain_of, names))


class _SessionReader:
    """Implements `DiskReader` for the duration of a read session."""

    def __init__(self, reader: DiskReader, hold: ReaderHold) -> None:
        self.size_bytes = reader.size_bytes
        self.incremental = reader.incremental
        self.extents = reader.extents
        self._reader = reader
        self._hold = hold

    async def read(self, offset: int, length: int) -> bytes:
        self._hold.check()
        try:
            return await self._reader.read(offset, length)
        finally:
            # The snapshot may have been deleted since the session ended, so discard the data.
            self._hold.check()

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        return self._hold.guard(self._reader.lend())

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        """Do nothing, because Ceph keeps a snapshot as a whole."""

    async def release(self, finished: Sequence[Extent]) -> None:
        """Do nothing, like `keep_only`."""


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while deleting outdated checkpoints", exc_info=error)
