"""Reads one disk at a checkpoint over NBD: the extents to transfer, and their content."""

from __future__ import annotations

import asyncio
import errno
import heapq
import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from enum import Enum
from pathlib import Path

from blixard.fileio.nbd import NbdError
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent, LentConnection
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.checkpoint_names import chain_of, check_range
from blixard.hypervisor.disks.nbd import READS_AS_ZERO, BlockStatus, NbdClient
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.libvirt.checkpoints.pull_job import COPY_TIMEOUT_SECONDS
from blixard.model.errors import BlixardError, Code

_ZERO_CHECK_BYTES_MIN = 1 << 20
"""Shorter extents are not checked for zeros, because reading them is about as fast."""
_WINDOW_BYTES = 1 << 30
"""The range whose status is in memory at once. With subclusters, a block can have 32 runs."""
_GAPS_MAX = 20_000
"""How many gaps `keep_only` discards, largest first, so that the call takes only seconds."""
_CONCURRENT_DISCARDS = 16
_DISCARD_TIMEOUT_SECONDS = 120.0
STAMP_FILE = "read-only.json"


class ExtentSelection(Enum):
    """Selects which blocks of a disk a read session reports as extents."""

    CHANGED = "blocks that are dirty in a bitmap"
    OWN = "blocks that are allocated in the overlay"
    DATA = "blocks that are not zero"
    NONE = "no blocks, because the disk was not writable"


class NbdReader:
    """An implementation of blixard.hypervisor.contract.checkpoints.DiskReader.

    :param connection: the NBD connection for data and allocation status.
    :param status_connection: the NBD connection for the bitmap or allocation depth, if `selection`
        needs one.
    """

    def __init__(
        self,
        connection: NbdClient,
        status_connection: NbdClient | None,
        selection: ExtentSelection,
        hold: ReaderHold,
    ) -> None:
        self.connection = connection
        self.size_bytes = connection.size_bytes
        self.incremental = selection in {ExtentSelection.CHANGED, ExtentSelection.NONE}
        self.extents: Sequence[Extent] = ()
        self._status_connection = status_connection
        self._selection = selection
        self._hold = hold

    async def find_extents(self) -> None:
        """Query the extents from QEMU. Call this once, before any read."""
        size = self.size_bytes
        if self._selection is ExtentSelection.DATA:
            entire_disk = [Extent(0, size)]
            selected = extents.subtract(entire_disk, await self._zero_extents(entire_disk))
        elif self._status_connection is not None:
            selected = []
            for offset in range(0, size, _WINDOW_BYTES):
                runs = await self._status_connection.block_status(
                    offset, min(_WINDOW_BYTES, size - offset)
                )
                selected += await self._marked_extents(runs)
            await self._status_connection.close()
        else:
            selected = []
        self.extents = extents.align_to_blocks(selected, size)

    async def read(self, offset: int, length: int) -> bytes:
        """Implement DiskReader.read."""
        check_range(offset, length, self.size_bytes)
        self._hold.check()
        try:
            return await self.connection.read(offset, length)
        except BlixardError:
            self._hold.check()  # prefer the clearer error for an ended session
            raise

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        """Implement DiskReader.lend."""
        return self._hold.guard(self.connection.lend())

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        """Implement DiskReader.keep_only. No guest writes to this disk, so nothing is kept."""

    async def release(self, finished: Sequence[Extent]) -> None:
        """Implement DiskReader.release."""

    async def _marked_extents(self, runs: Iterable[BlockStatus]) -> list[Extent]:
        # `flags == 1` selects the wanted blocks in both NBD metadata contexts. For a dirty bitmap,
        # 1 means dirty. For the allocation depth, 1 means that the block is in the top file and not
        # in a backing file.
        marked = extents.merge(Extent(offset, count) for offset, count, flags in runs if flags == 1)
        long_extents = (extent for extent in marked if extent.length >= _ZERO_CHECK_BYTES_MIN)
        selected = extents.union(marked, await self._zero_extents(long_extents))
        return extents.align_to_blocks(selected, self.size_bytes)

    async def _zero_extents(self, parts: Iterable[Extent]) -> list[Extent]:
        """Return the ranges within `parts` that read as zeros."""
        return extents.merge(
            [
                Extent(run.offset, run.length, zero=True)
                for part in parts
                for run in await self.connection.block_status(part.offset, part.length)
                if run.flags & READS_AS_ZERO
            ]
        )


class SnapshotReader(NbdReader):
    """Reads a disk that the guest is writing, through QEMU's copy-before-write filter.

    :param scratch_connection: the NBD connection for the allocation status of the scratch space.
    :param scratch_directory: names the scratch space in messages.
    """

    def __init__(
        self,
        connection: NbdClient,
        status_connection: NbdClient | None,
        selection: ExtentSelection,
        hold: ReaderHold,
        *,
        scratch_connection: NbdClient,
        scratch_directory: Path,
    ) -> None:
        super().__init__(connection, status_connection, selection, hold)
        self._scratch_connection = scratch_connection
        self._scratch_directory = scratch_directory

    async def find_extents(self) -> None:
        with self._scratch_errors():
            await super().find_extents()
        await self._scratch_connection.close()

    async def read(self, offset: int, length: int) -> bytes:
        with self._scratch_errors():
            # QEMU splits a read into single blocks only if the read begins at a block boundary.
            if 0 < (head := -offset % BLOCK_BYTES) < length:
                check_range(offset, length, self.size_bytes)
                first = await super().read(offset, head)
                return first + await super().read(offset + head, length - head)
            return await super().read(offset, length)

    @contextmanager
    def lend(self) -> Iterator[LentConnection | None]:
        with self._scratch_errors(), super().lend() as connection:
            yield connection

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        def find_gaps() -> list[Extent]:
            data = (extent for extent in needed if not extent.zero)
            gaps = extents.subtract([Extent(0, self.size_bytes)], data)
            return heapq.nlargest(_GAPS_MAX, gaps, key=lambda gap: gap.length)

        gaps = await asyncio.to_thread(find_gaps)
        for first in range(0, len(gaps), _CONCURRENT_DISCARDS):
            batch = gaps[first : first + _CONCURRENT_DISCARDS]
            await asyncio.gather(*(self._discard(at, at + length) for at, length, _ in batch))

    async def release(self, finished: Sequence[Extent]) -> None:
        if data := [extent for extent in finished if not extent.zero]:
            # After a failed copy, QEMU lets the guest overwrite blocks that are being read, and
            # fails only later reads. One more read therefore proves that the data is valid.
            await self.read(data[0].offset, 1)
            await self._discard(data[0].offset, data[-1].offset + data[-1].length)

    async def _zero_extents(self, parts: Iterable[Extent]) -> list[Extent]:
        """Exclude the blocks that have data in scratch space.

        QEMU 7.2 can report the status of a copied block from the disk, where the guest has
        discarded the block. The copy precedes the discard, so the later query includes the block.
        """
        if not (zeros := await super()._zero_extents(parts)):
            return []
        start, end = zeros[0].offset, zeros[-1].offset + zeros[-1].length
        runs = await self._scratch_connection.block_status(start, end - start)
        copied = (Extent(run.offset, run.length) for run in runs if not run.flags & READS_AS_ZERO)
        return extents.subtract(zeros, copied)

    async def _discard(self, start: int, end: int) -> None:
        # QEMU 7.2 aborts if a discard on the snapshot covers only a part of a block.
        start, end = start + -start % BLOCK_BYTES, end - end % BLOCK_BYTES
        try:
            async with asyncio.timeout(_DISCARD_TIMEOUT_SECONDS):
                await self.connection.discard(start, end - start)
        except TimeoutError:
            raise self._scratch_error() from None
        except BlixardError as error:
            self._hold.check()
            # QEMU reports an error of the scratch file after it has stopped preserving the range,
            # so the error only leaves some space in use.
            if error.code is Code.CONFLICT:
                raise

    @contextmanager
    def _scratch_errors(self) -> Iterator[None]:
        try:
            yield
        except BlixardError as error:
            # A snapshot fails with EACCES after a failed copy, which NBD transmits as EINVAL.
            if isinstance(cause := error.__cause__, NbdError) and cause.number == errno.EINVAL:
                raise self._scratch_error() from error
            raise

    def _scratch_error(self) -> BlixardError:
        return BlixardError(
            Code.CONFLICT,
            f"reading the disks was interrupted: the scratch space in {self._scratch_directory} is "
            f"full or has failed, or copying a block there took more than {COPY_TIMEOUT_SECONDS} s",
        )


def find_unchanged_files(
    directory: Path, paths: Sequence[str], since: str, checkpoint: str
) -> set[str]:
    """Return the files that are unchanged since the checkpoint `since`. This call blocks.

    This is for read-only volumes, which cannot store a bitmap. Instead, each file's inode, size and
    modification time are compared with the values recorded at `since`. The current values are then
    recorded for the new `checkpoint`.
    """
    file = directory / STAMP_FILE
    with file_errors(f"writing to {directory}"):
        if not paths:
            file.unlink(missing_ok=True)
            return set()
        recorded = json.loads(file.read_bytes()) if file.exists() else {}
        current_stamps = {path: _stamp(path) for path in paths}
        chain = chain_of(checkpoint)
        kept = {
            name: stamps
            for name, stamps in recorded.items()
            if chain_of(name) != chain or name == since
        }
        write_private(file, json.dumps(kept | {checkpoint: current_stamps}).encode())
    return {path for path in paths if recorded.get(since, {}).get(path) == current_stamps[path]}


def is_unchanged(directory: Path, path: str, since: str) -> bool:
    """Check one file like `find_unchanged_files`, but without recording anything.

    This call blocks.
    """
    file = directory / STAMP_FILE
    with file_errors(f"reading {file}"):
        recorded = json.loads(file.read_bytes()) if file.exists() else {}
        return bool(recorded.get(since, {}).get(path) == _stamp(path))


def _stamp(path: str) -> list[int]:
    stat = Path(path).stat()
    return [stat.st_ino, stat.st_size, stat.st_mtime_ns]
