"""Finds the blocks that changed since a checkpoint, and copies them out of a disk."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.hypervisor.contract.changes import DiskChanges
from blixard.hypervisor.contract.checkpoints import Extent
from blixard.hypervisor.disks import changes, extents, nbd, qemu_nbd
from blixard.hypervisor.disks.nbd import NbdClient


async def copy_into_overlay(socket: Path, export: str, since: str) -> None:
    """Make a running QEMU copy the changed blocks of a disk into the disk's overlay.

    The overlay is exported over NBD. A cache request for a block makes QEMU copy that block from
    the backing file. QEMU skips each block that the guest has written to the overlay meanwhile.
    """
    client = NbdClient(await asyncio.to_thread(nbd.connect_unix, socket), export)
    try:
        await client.open(export, nbd.dirty_bitmap_context(since))
        for extent in extents.split_for_reading(await _dirty_extents(client)):
            await client.cache(extent.offset, extent.length)
    finally:
        await client.close()


async def measure(disk: Path, since: str) -> DiskChanges:
    """Return the changes of a disk that no guest is using."""
    async with _open_disk(disk, since) as client:
        return DiskChanges(client.size_bytes, extents.total_bytes(await _dirty_extents(client)))


async def copy_to_file(disk: Path, since: str, destination: Path) -> None:
    """Create a qcow2 file with the changed blocks and the bitmaps of a disk that is not in use."""
    async with (
        _open_disk(disk, since) as client,
        qemu_nbd.open_writer(destination, client.size_bytes, None) as writer,
    ):
        for offset, length, _ in extents.split_for_reading(await _dirty_extents(client)):
            data = await client.read(offset, length)
            await (
                writer.zero(offset, length) if data == bytes(length) else writer.write(offset, data)
            )
    await changes.copy_bitmaps(disk, destination)


@asynccontextmanager
async def _open_disk(disk: Path, since: str) -> AsyncIterator[NbdClient]:
    contexts = [nbd.dirty_bitmap_context(since)]
    async with qemu_nbd.serve_disk(disk, contexts, "--read-only", f"--bitmap={since}") as (client,):
        yield client


async def _dirty_extents(client: NbdClient) -> list[Extent]:
    runs = await client.block_status(0, client.size_bytes)
    return extents.merge(Extent(run.offset, run.length) for run in runs if run.flags & 1)
