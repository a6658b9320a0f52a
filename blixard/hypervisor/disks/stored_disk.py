"""Reads a disk that is not attached to a domain, through qemu-nbd."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.hypervisor.contract.checkpoints import Extent, StoredDisk
from blixard.hypervisor.disks import extents, nbd, qemu_nbd
from blixard.hypervisor.disks.checkpoint_names import check_range
from blixard.hypervisor.disks.nbd import NbdClient

_TOP_LAYER_DEPTH = 1
"""The allocation depth of blocks stored in the file itself."""


@asynccontextmanager
async def open_disk(path: Path) -> AsyncIterator[StoredDisk]:
    """Implement CheckpointBackend.read_disk."""
    contexts = (nbd.ALLOCATION, nbd.DEPTH)
    async with qemu_nbd.serve_disk(path, contexts, "--read-only", "--allocation-depth") as clients:
        yield _Disk(*clients)


class _Disk:
    def __init__(self, data: NbdClient, depth: NbdClient) -> None:
        self._data = data
        self._depth = depth
        self.size_bytes = data.size_bytes

    async def allocated_extents(self, offset: int, length: int) -> Sequence[Extent]:
        runs = await self._depth.block_status(offset, length)
        allocated = [
            Extent(run.offset, run.length) for run in runs if run.flags == _TOP_LAYER_DEPTH
        ]
        if not allocated:
            return []
        runs = await self._data.block_status(offset, length)
        classified = (
            Extent(start, count, bool(flags & nbd.READS_AS_ZERO)) for start, count, flags in runs
        )
        return extents.align_to_blocks(extents.intersect(classified, allocated), self.size_bytes)

    async def read(self, offset: int, length: int) -> bytes:
        check_range(offset, length, self.size_bytes)
        return await self._data.read(offset, length)
