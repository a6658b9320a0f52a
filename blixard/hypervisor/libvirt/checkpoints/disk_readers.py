"""Reads one disk at a checkpoint over NBD: the extents to transfer, and their content."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from enum import Enum
from pathlib import Path

from blixard.hypervisor.contract.checkpoints import Extent
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.checkpoint_names import chain_of, check_part
from blixard.hypervisor.disks.reader_lock import Turn
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.libvirt.checkpoints.nbd import READS_AS_ZERO, Nbd
from blixard.model.errors import BlixardError

_ASK_FROM_BYTES = 1 << 20
"""Shorter extents are not checked for zeros, because reading them is about as fast."""
_STAMPS = "read-only.json"


class Naming(Enum):
    """Selects which blocks of a disk a read session reports as extents."""

    CHANGED = "blocks that are dirty in a bitmap"
    OWN = "blocks that are allocated in the overlay"
    DATA = "blocks that are not zero"
    NONE = "no blocks, because the disk was not writable"


class NbdReader:
    """An implementation of blixard.hypervisor.contract.checkpoints.DiskReader.

    :param link: the NBD connection for data and allocation status.
    :param marks: the NBD connection for the bitmap or allocation depth, if `naming` needs one.
    """

    def __init__(self, link: Nbd, marks: Nbd | None, naming: Naming, turn: Turn) -> None:
        self.link = link
        self.size_bytes = link.size_bytes
        self.incremental = naming in {Naming.CHANGED, Naming.NONE}
        self.extents: Sequence[Extent] = ()
        self._marks = marks
        self._naming = naming
        self._turn = turn

    async def find_extents(self) -> None:
        """Query the extents from QEMU. Call this once, before any read."""
        size = self.size_bytes
        if self._naming is Naming.DATA:
            entire_disk = [Extent(0, size)]
            named = extents.without(entire_disk, await self._zeros(entire_disk))
        elif self._marks is not None:
            runs = await self._marks.status(0, size)
            await self._marks.close()
            # The value 1 is both a bitmap's dirty flag and the allocation depth of the top file.
            marked = extents.joined(Extent(at, count) for at, count, flags in runs if flags == 1)
            long = (extent for extent in marked if extent.length >= _ASK_FROM_BYTES)
            named = extents.union(marked, await self._zeros(long))
        else:
            named = []
        self.extents = extents.in_blocks(named, size)

    async def read(self, offset: int, length: int) -> bytes:
        """Implement DiskReader.read."""
        check_part(offset, length, self.size_bytes)
        self._turn.check()
        try:
            return await self.link.read(offset, length)
        except BlixardError:
            self._turn.check()  # prefer the clearer error for an ended session
            raise

    async def _zeros(self, parts: Iterable[Extent]) -> list[Extent]:
        """Return the ranges within `parts` that read as zeros.

        The status is queried twice. QEMU checks the scratch file and then the disk, so a block that
        the guest discards in between appears to have been zero. By the second query, that block is
        in the scratch file.
        """
        for _ in range(2):
            parts = extents.joined(
                [
                    Extent(run.offset, run.length, zero=True)
                    for part in parts
                    for run in await self.link.status(part.offset, part.length)
                    if run.flags & READS_AS_ZERO
                ]
            )
        return list(parts)


def unchanged(directory: Path, paths: Sequence[str], since: str, checkpoint: str) -> set[str]:
    """Return the files that are unchanged since `since`, and record their state. Blocks.

    This is for read-only volumes, which cannot store a bitmap.
    """
    file = directory / _STAMPS
    with file_errors(f"writing to {directory}"):
        if not paths:
            file.unlink(missing_ok=True)
            return set()
        known = json.loads(file.read_bytes()) if file.exists() else {}
        found = {path: Path(path).stat() for path in paths}
        now = {path: [stat.st_ino, stat.st_size, stat.st_mtime_ns] for path, stat in found.items()}
        chain = chain_of(checkpoint)
        kept = {
            name: stamps
            for name, stamps in known.items()
            if chain_of(name) != chain or name == since
        }
        write_private(file, json.dumps(kept | {checkpoint: now}).encode())
    return {path for path in paths if known.get(since, {}).get(path) == now[path]}
