"""Compares the content of a replica's disks with their checksums.

A scrub does this for a whole replica in the background, in steps of limited size.

A delta is a file of received changes that are not merged into the replica's disks yet.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent, StoredDisk
from blixard.hypervisor.disks import extents
from blixard.model.errors import BlixardError, Code
from blixard.replication.checksums import ZERO_BLOCK_CHECKSUM, ChecksumFile, checksum
from blixard.replication.index import DiskFile, ReplicaCheckpoint, ReplicaDamagedError
from blixard.replication.replica import Replica

_WINDOW_BYTES = 1 << 30
"""A disk's blocks are listed in windows of this size, to limit memory use."""
_CONCURRENT_READS = 4


async def verify_all(replica: Replica, point: ReplicaCheckpoint) -> None:
    """Merge the deltas of a loaded replica, and verify all its data.

    `point` is the replica's newest completely received checkpoint.

    :raises ReplicaDamagedError: if the replica is damaged.
    """
    await replica.merge(math.inf)
    await verify_data(replica, point)


async def verify_data(
    replica: Replica,
    point: ReplicaCheckpoint,
    on_progress: Callable[[int], None] = lambda count: None,
) -> None:
    """Like `verify_all`, for a merged replica. `on_progress` is called with the bytes read."""
    for key in point.disks:
        await _verify_disk(replica, point, key, 0, math.inf, on_progress=on_progress)


async def verify_size(replica: Replica, disk_file: DiskFile) -> None:
    """Compare only the virtual size of a disk with the index.

    :raises ReplicaDamagedError: if the disk is too large.
    """
    path = replica.directory / disk_file.file
    async with replica.disks.backend.read_disk(str(path)) as disk:
        _check_size(path, disk, disk_file)


def _check_size(path: Path, disk: StoredDisk, disk_file: DiskFile) -> None:
    if disk.size_bytes > disk_file.size_bytes:  # a shorter disk grows at the next merge
        raise ReplicaDamagedError(
            path, f"contains a disk of {disk.size_bytes} bytes instead of {disk_file.size_bytes}"
        )


async def scrub_step(replica: Replica, point: ReplicaCheckpoint, budget_bytes: int) -> int:
    """Continue or begin the scrub of a loaded replica, and return the number of bytes read.

    :param point: the replica's newest completely received checkpoint.
    :raises ReplicaDamagedError: if the replica is damaged.
    """
    # The block checksums do not cover the deltas. Merge the deltas first, which also verifies them.
    if replica.health.position is None:
        await replica.merge(math.inf)
    elif replica.index.deltas:
        await replica.merge(0)
    else:
        await replica.check_structure()
    at_file, at_offset = replica.health.position or ("", 0)
    health, read_bytes = replica.health, 0
    for key, disk in sorted(point.disks.items(), key=lambda item: item[1].file):
        if disk.file < at_file:
            continue
        start = at_offset if disk.file == at_file else 0
        reached, count = await _verify_disk(replica, point, key, start, budget_bytes - read_bytes)
        read_bytes += count
        if reached < disk.size_bytes:
            health = replace(health, position=(disk.file, reached))
            break
        health = replace(health, covered=health.covered | {disk.file})
    else:
        health = replace(
            health, position=None, verified_at=time.time(), previously_verified_at=UNSET
        )
    await replica.save_health(health)
    return read_bytes


async def _verify_disk(
    replica: Replica,
    point: ReplicaCheckpoint,
    key: str,
    start: int,
    budget_bytes: float,
    *,
    on_progress: Callable[[int], None] = lambda count: None,
) -> tuple[int, int]:
    """Verify from `start` until the budget is spent; return the offset reached and bytes read."""
    disk_file = point.disks[key]
    path = replica.directory / disk_file.file
    async with (
        replica.disks.open_checksums(point, key) as checksums,
        replica.disks.backend.read_disk(str(path)) as disk,
    ):
        _check_size(path, disk, disk_file)
        verifier = DiskVerifier(
            path, disk, checksums, has_checksums=disk_file.file in replica.health.covered
        )
        try:
            while start < disk.size_bytes and verifier.read_bytes < budget_bytes:
                read_before = verifier.read_bytes
                start = await verifier.verify_window(start, budget_bytes)
                on_progress(verifier.read_bytes - read_before)
        except BlixardError as error:
            if isinstance(error, ReplicaDamagedError) or error.code is not Code.FAILED_PRECONDITION:
                raise
            raise ReplicaDamagedError(path, f"cannot be read ({error.message})") from error
    return start if start < disk.size_bytes else disk_file.size_bytes, verifier.read_bytes


class DiskVerifier:
    """Compares one disk with its checksums.

    If `has_checksums` is False, a missing checksum is computed and stored instead of being treated
    as damage. The `skipped` extents, which must be sorted, are not compared.
    """

    def __init__(
        self,
        path: Path,
        disk: StoredDisk,
        checksums: ChecksumFile,
        *,
        has_checksums: bool,
        skipped: Sequence[Extent] = (),
    ) -> None:
        self._path = path
        self._disk = disk
        self._checksums = checksums
        self._has_checksums = has_checksums
        self._skipped = skipped
        self.read_bytes = 0

    async def verify_window(self, start: int, budget_bytes: float) -> int:
        """Compare the window that begins at `start`, and return the offset reached."""
        length = min(_WINDOW_BYTES, self._disk.size_bytes - start)
        allocated = await self._disk.allocated_extents(start, length)
        recorded, parts = await in_thread(partial(self._blocks_to_read, start, length, allocated))
        while batch := list(islice(parts, _CONCURRENT_READS)):
            if self.read_bytes >= budget_bytes:
                return batch[0].offset
            data = await asyncio.gather(*(self._disk.read(at, count) for at, count, _ in batch))
            await in_thread(partial(self._compare, batch, data, recorded))
            self.read_bytes += extents.total_bytes(batch)
        return start + length

    def _blocks_to_read(
        self, start: int, length: int, allocated: Sequence[Extent]
    ) -> tuple[dict[int, bytes], Iterator[Extent]]:
        """Return the recorded checksums, and the blocks that are allocated or have a checksum.

        Both sets of blocks are read, because damage can affect the disk's allocation tables as well
        as the checksum file.
        """
        recorded = self._checksums.read(start, length)
        over_image = extents.intersect(allocated, [Extent(0, self._checksums.image_bytes)])
        parts = [
            *(Extent(offset, BLOCK_BYTES) for offset in recorded),
            *(extent for extent in allocated if not extent.zero),
            *(Extent(extent.offset, extent.length) for extent in over_image),
        ]
        blocks = extents.align_to_blocks(parts, self._disk.size_bytes)
        skipped = extents.within(self._skipped, start, length)
        return recorded, extents.split_for_reading(extents.subtract(blocks, skipped))

    def _compare(
        self, batch: Sequence[Extent], data: Sequence[bytes], recorded: Mapping[int, bytes]
    ) -> None:
        for extent, content in zip(batch, data, strict=True):
            for at in range(0, extent.length, BLOCK_BYTES):
                offset, block = extent.offset + at, memoryview(content)[at : at + BLOCK_BYTES]
                expected = recorded.get(offset)
                if expected is None and not self._has_checksums:
                    self._checksums.record(Extent(offset, len(block)), block)
                    continue
                if expected is None and offset >= self._checksums.image_bytes:
                    expected = ZERO_BLOCK_CHECKSUM
                if checksum(block) != expected:
                    raise ReplicaDamagedError(
                        self._path, f"has corrupt data at byte {offset} of the disk"
                    )
