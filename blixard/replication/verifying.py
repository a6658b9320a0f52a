"""Compares the content of a replica's disks with their checksums."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent, StoredDisk
from blixard.hypervisor.disks import extents
from blixard.model.errors import BlixardError, Code
from blixard.replication.checksums import ZERO_BLOCK, Checksums, checksum
from blixard.replication.copy import Copy
from blixard.replication.index import Damaged, Point

_WINDOW_BYTES = 1 << 30
"""The blocks of this much of a disk are listed at a time, which bounds the memory needed."""
_READS_AT_ONCE = 4


async def verify_all(copy: Copy, point: Point) -> None:
    """Merge a loaded replica that is complete at `point`, and verify it all. :raises Damaged:"""
    await copy.merge(math.inf)
    for key in point.disks:
        await _verify_disk(copy, point, key, 0, math.inf)


async def scrub_step(copy: Copy, point: Point, budget_bytes: int) -> int:
    """Continue or begin the scrub of a loaded replica, and return the number of bytes read.

    :param point: the checkpoint at which the replica is complete.
    :raises Damaged:
    """
    # The checksums describe the disk files, so the deltas are verified and merged first.
    if copy.health.position is None:
        await copy.merge(math.inf)
    elif copy.index.deltas:
        await copy.merge(0)
    else:
        await copy.check_structure()
    at_file, at_offset = copy.health.position or ("", 0)
    health, read_bytes = copy.health, 0
    for key, disk in sorted(point.disks.items(), key=lambda item: item[1].file):
        if disk.file < at_file:
            continue
        start = at_offset if disk.file == at_file else 0
        reached, count = await _verify_disk(copy, point, key, start, budget_bytes - read_bytes)
        read_bytes += count
        if reached < disk.size_bytes:
            health = replace(health, position=(disk.file, reached))
            break
        health = replace(health, covered=health.covered | {disk.file})
    else:
        health = replace(health, position=None, verified_at=time.time())
    await copy.save_health(health)
    return read_bytes


async def _verify_disk(
    copy: Copy, point: Point, key: str, start: int, budget_bytes: float
) -> tuple[int, int]:
    """Verify from `start` until the budget is spent; return the offset reached and bytes read."""
    kept = point.disks[key]
    path = copy.directory / kept.file
    async with (
        copy.disks.checksums(point, key) as checksums,
        copy.disks.backend.read_disk(str(path)) as disk,
    ):
        if disk.size_bytes > kept.size_bytes:  # a shorter disk grows at the next merge
            raise Damaged(
                path, f"contains a disk of {disk.size_bytes} bytes instead of {kept.size_bytes}"
            )
        comparison = _Comparison(path, disk, checksums, covered=kept.file in copy.health.covered)
        try:
            while start < disk.size_bytes and comparison.read_bytes < budget_bytes:
                start = await comparison.window(start, budget_bytes)
        except BlixardError as error:
            if isinstance(error, Damaged) or error.code is not Code.FAILED_PRECONDITION:
                raise
            raise Damaged(path, f"cannot be read ({error.message})") from error
    return start if start < disk.size_bytes else kept.size_bytes, comparison.read_bytes


class _Comparison:
    """Compares one disk. If it is not `covered`, missing checksums are recorded instead."""

    def __init__(
        self, path: Path, disk: StoredDisk, checksums: Checksums, *, covered: bool
    ) -> None:
        self._path = path
        self._disk = disk
        self._checksums = checksums
        self._covered = covered
        self.read_bytes = 0

    async def window(self, start: int, budget_bytes: float) -> int:
        """Compare the window that begins at `start`, and return the offset reached."""
        length = min(_WINDOW_BYTES, self._disk.size_bytes - start)
        own = await self._disk.own_extents(start, length)
        recorded, parts = await in_thread(partial(self._to_read, start, length, own))
        while batch := list(islice(parts, _READS_AT_ONCE)):
            if self.read_bytes >= budget_bytes:
                return batch[0].offset
            data = await asyncio.gather(*(self._disk.read(at, count) for at, count, _ in batch))
            await in_thread(partial(self._compare, batch, data, recorded))
            self.read_bytes += extents.total_bytes(batch)
        return start + length

    def _to_read(
        self, start: int, length: int, own: Sequence[Extent]
    ) -> tuple[dict[int, bytes], Iterator[Extent]]:
        """Return the checksums and the blocks that are allocated or recorded; either may
        be wrong."""
        recorded = self._checksums.read(start, length)
        over_image = extents.within(own, [Extent(0, self._checksums.image_bytes)])
        parts = [
            *(Extent(offset, BLOCK_BYTES) for offset in recorded),
            *(extent for extent in own if not extent.zero),
            *(Extent(extent.offset, extent.length) for extent in over_image),
        ]
        return recorded, extents.reads(extents.in_blocks(parts, self._disk.size_bytes))

    def _compare(
        self, batch: Sequence[Extent], data: Sequence[bytes], recorded: Mapping[int, bytes]
    ) -> None:
        for extent, content in zip(batch, data, strict=True):
            for at in range(0, extent.length, BLOCK_BYTES):
                offset, block = extent.offset + at, memoryview(content)[at : at + BLOCK_BYTES]
                expected = recorded.get(offset)
                if expected is None and not self._covered:
                    self._checksums.record(Extent(offset, len(block)), block)
                    continue
                if expected is None and offset >= self._checksums.image_bytes:
                    expected = ZERO_BLOCK
                if checksum(block) != expected:
                    raise Damaged(self._path, f"has corrupt data at byte {offset} of the disk")
