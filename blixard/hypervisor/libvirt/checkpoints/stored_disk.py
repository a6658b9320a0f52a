"""Reads a disk that is not attached to a domain, through qemu-nbd."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.hypervisor.contract.checkpoints import Extent, StoredDisk
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.checkpoint_names import check_part
from blixard.hypervisor.libvirt.checkpoints import nbd, qemu_nbd
from blixard.hypervisor.libvirt.checkpoints.nbd import Nbd

_TOPMOST = 1
"""The allocation depth of blocks stored in the file itself."""


@asynccontextmanager
async def opened(path: Path) -> AsyncIterator[StoredDisk]:
    """Implement Checkpoints.read_disk."""
    contexts = (nbd.ALLOCATION, nbd.DEPTH)
    async with qemu_nbd.served(path, contexts, "--read-only", "--allocation-depth") as links:
        yield _Disk(*links)


class _Disk:
    def __init__(self, data: Nbd, depth: Nbd) -> None:
        self._data = data
        self._depth = depth
        self.size_bytes = data.size_bytes

    async def own_extents(self, offset: int, length: int) -> Sequence[Extent]:
        runs = await self._depth.status(offset, length)
        own = [Extent(run.offset, run.length) for run in runs if run.flags == _TOPMOST]
        if not own:
            return []
        runs = await self._data.status(offset, length)
        kinds = (Extent(at, count, bool(flags & nbd.READS_AS_ZERO)) for at, count, flags in runs)
        return extents.in_blocks(extents.within(kinds, own), self.size_bytes)

    async def read(self, offset: int, length: int) -> bytes:
        check_part(offset, length, self.size_bytes)
        return await self._data.read(offset, length)
