"""One disk at a checkpoint, over NBD: which blocks to name, and their content."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from enum import Enum
from pathlib import Path

from blixard.model.errors import BlixardError
from blixard.vm import extents
from blixard.vm.checkpoints import Extent
from blixard.vm.files import translate_os_error, write_private
from blixard.vm.libvirt.nbd import READS_AS_ZERO, Nbd
from blixard.vm.readings import chain_of, check_part
from blixard.vm.turns import Turn

_ASK_FROM_BYTES = 1 << 20
"""A shorter extent is read about as fast as QEMU is asked whether it is zero."""
_STAMPS = "read-only.json"


class Naming(Enum):
    """Which blocks of a disk a reading names."""

    CHANGED = "those in a bitmap"
    OWN = "those that an overlay has of its own"
    DATA = "those that are not zero"
    NONE = "none: nobody could write"


class NbdReader:
    """See blixard.vm.checkpoints.DiskReader.

    :param link: tells the allocation of the disk.
    :param marks: tells the bitmap or the depth, where `naming` needs one.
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
        """Ask QEMU, once, before anybody reads."""
        size = self.size_bytes
        if self._naming is Naming.DATA:
            whole = [Extent(0, size)]
            named = extents.without(whole, await self._zeros(whole))
        elif self._marks is not None:
            runs = await self._marks.status(0, size)
            await self._marks.close()
            # One is both a bitmap's flag for a change, and the depth of the topmost file.
            marked = extents.joined(Extent(at, count) for at, count, flags in runs if flags == 1)
            long = (one for one in marked if one.length >= _ASK_FROM_BYTES)
            named = extents.union(marked, await self._zeros(long))
        else:
            named = []
        self.extents = extents.in_blocks(named, size)

    async def read(self, offset: int, length: int) -> bytes:
        """See DiskReader."""
        check_part(offset, length, self.size_bytes)
        self._turn.check()
        try:
            return await self.link.read(offset, length)
        except BlixardError:
            self._turn.check()  # that says more
            raise

    async def _zeros(self, parts: Iterable[Extent]) -> list[Extent]:
        """Asked twice. QEMU looks at the scratch file and then at the disk, and a block that the
        guest discards between the two seems to have been zero. It is in the scratch file after.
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
    """Those of the files that are as they were at `since`; notes how they are now. Blocks.

    For volumes that a guest only reads, which cannot take a bitmap.
    """
    file = directory / _STAMPS
    try:
        if not paths:
            file.unlink(missing_ok=True)
            return set()
        known = json.loads(file.read_bytes()) if file.exists() else {}
        found = {path: Path(path).stat() for path in paths}
        now = {path: [one.st_ino, one.st_size, one.st_mtime_ns] for path, one in found.items()}
        chain = chain_of(checkpoint)
        kept = {name: of for name, of in known.items() if chain_of(name) != chain or name == since}
        write_private(file, json.dumps(kept | {checkpoint: now}).encode())
    except OSError as error:
        raise translate_os_error(error, f"writing to {directory}") from error
    return {path for path in paths if known.get(since, {}).get(path) == now[path]}
