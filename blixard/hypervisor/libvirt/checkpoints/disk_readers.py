"""Reads one disk at a checkpoint over NBD: the extents to transfer, and their content."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from enum import Enum
from pathlib import Path

from blixard.hypervisor.contract.checkpoints import Extent, LentConnection
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.checkpoint_names import chain_of, check_range
from blixard.hypervisor.disks.nbd import READS_AS_ZERO, BlockStatus, NbdClient
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.model.errors import BlixardError

_ZERO_CHECK_BYTES_MIN = 1 << 20
"""Shorter extents are not checked for zeros, because reading them is about as fast."""
_WINDOW_BYTES = 1 << 30
"""The range whose status is in memory at once. With subclusters, a block can have 32 runs."""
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

    async def _marked_extents(self, runs: Iterable[BlockStatus]) -> list[Extent]:
        # `flags == 1` selects the wanted blocks in both NBD metadata contexts. For a dirty bitmap,
        # 1 means dirty. For the allocation depth, 1 means that the block is in the top file and not
        # in a backing file.
        marked = extents.merge(Extent(offset, count) for offset, count, flags in runs if flags == 1)
        long_extents = (extent for extent in marked if extent.length >= _ZERO_CHECK_BYTES_MIN)
        selected = extents.union(marked, await self._zero_extents(long_extents))
        return extents.align_to_blocks(selected, self.size_bytes)

    async def _zero_extents(self, parts: Iterable[Extent]) -> list[Extent]:
        """Return the ranges within `parts` that read as zeros.

        The status is queried twice because of a race. QEMU first checks the scratch file, which
        preserves the blocks that the guest has overwritten since the checkpoint, and then checks
        the disk. A block that the guest discards between the two checks wrongly appears to have
        been zero. By the second query, that block is in the scratch file and is reported correctly.
        """
        for _ in range(2):
            parts = extents.merge(
                [
                    Extent(run.offset, run.length, zero=True)
                    for part in parts
                    for run in await self.connection.block_status(part.offset, part.length)
                    if run.flags & READS_AS_ZERO
                ]
            )
        return list(parts)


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
