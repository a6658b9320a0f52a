"""Copies the content of a disk over NBD, from any storage driver to any other."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.contract.checkpoints import DiskReader, DiskWriter, Extent, LentConnection
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.disks import extents, nbd
from blixard.hypervisor.disks.checkpoint_names import check_range
from blixard.hypervisor.disks.nbd import NbdClient
from blixard.hypervisor.disks.overlay import check_base
from blixard.hypervisor.host.check import SECTOR_BYTES
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError

CONCURRENCY = 8
"""How many reads and writes of one copy are in flight, which hides the storage's latency."""
PROGRESS_SECONDS = 0.25


class ExtentReader:
    """Implements `DiskReader` for known extents.

    :param data: the ranges that may hold anything but zeros or, if `incremental`, have changed.
    :param base_bytes: how much of the disk a base image may cover. Outside `data`, that range is
        reported as zeros, because a copy onto the base image must erase the image's data there.
    """

    def __init__(
        self,
        client: NbdClient,
        data: Iterable[Extent],
        *,
        base_bytes: int = 0,
        incremental: bool = False,
    ) -> None:
        self.connection = client
        self.size_bytes = client.size_bytes
        self.incremental = incremental
        self.extents: Sequence[Extent] = extents.align_to_blocks(
            extents.union([Extent(0, base_bytes, zero=True)], data), self.size_bytes
        )

    async def read(self, offset: int, length: int) -> bytes:
        check_range(offset, length, self.size_bytes)
        return await self.connection.read(offset, length)

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        return self.connection.lend()

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        """Do nothing, because the disk does not change."""

    async def release(self, finished: Sequence[Extent]) -> None:
        """Do nothing, like `keep_only`."""


@contextmanager
def first_error() -> Iterator[None]:
    """Raise the first `BlixardError` of a task group in place of the group of errors."""
    try:
        yield
    except* BlixardError as errors:
        raise errors.exceptions[0] from None


async def data_extents(client: NbdClient) -> list[Extent]:
    """Return the ranges that may hold data. `client` must have the context `nbd.ALLOCATION`."""
    runs = await client.block_status(0, client.size_bytes)
    return [Extent(run.offset, run.length) for run in runs if not run.flags & nbd.READS_AS_ZERO]


async def base_bytes(base: Overlay | None) -> int:
    """Check a root disk's base image, and return the image's virtual size; 0 for a volume."""
    if base is None:
        return 0
    with file_errors(f"reading {base.base_path}"):
        size_bytes = await in_thread(partial(check_base, base))
    return -(-size_bytes // SECTOR_BYTES) * SECTOR_BYTES  # QEMU rounds a raw file's size up


async def keep_going(_done_bytes: int, _total_bytes: int) -> bool:
    """Let a copy continue. Cancelling the calling task still ends the copy."""
    return True


async def copy_content(
    reader: DiskReader,
    writer: DiskWriter | NbdClient,
    on_progress: ProgressCallback,
    *,
    base_bytes: int = 0,
) -> bool:
    """Copy a reader's extents to a new disk. Return False if `on_progress` cancels.

    :param base_bytes: the size of the new disk's base image. The rest of the disk reads as zeros.
    """
    data = [extent for extent in reader.extents if not extent.zero]
    zeros = extents.intersect(
        (extent for extent in reader.extents if extent.zero), [Extent(0, base_bytes)]
    )
    await reader.keep_only(data)
    pending = extents.split_for_reading((*zeros, *data))
    total_bytes, done_bytes = extents.total_bytes(data), 0
    reported_at, is_cancelled = time.monotonic(), not await on_progress(0, total_bytes)

    async def copy_pending() -> None:
        nonlocal done_bytes, reported_at, is_cancelled
        while not is_cancelled and (extent := next(pending, None)) is not None:
            if extent.zero:
                await writer.zero(extent.offset, extent.length)
                continue
            content = await reader.read(extent.offset, extent.length)
            await reader.release([extent])
            if content != bytes(extent.length):
                await writer.write(extent.offset, content)
            elif extent.offset < base_bytes:
                await writer.zero(extent.offset, extent.length)
            done_bytes += extent.length
            await current_job().advance(extent.length)
            if time.monotonic() - reported_at >= PROGRESS_SECONDS:
                reported_at = time.monotonic()
                if not await on_progress(done_bytes, total_bytes):
                    is_cancelled = True

    with first_error():
        async with asyncio.TaskGroup() as group:
            for _ in range(CONCURRENCY):
                group.create_task(copy_pending())
    return not is_cancelled
