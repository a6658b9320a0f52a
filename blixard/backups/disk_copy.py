"""A disk on its way into a store, over as many checkpoints as it takes."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from blixard.backups import contents
from blixard.backups.manifest import LIST_BLOCKS, Content
from blixard.backups.packs import PIECE_BYTES
from blixard.backups.visit import Visit
from blixard.vm.checkpoints import BLOCK_BYTES, READ_BYTES_MAX, DiskReader, Extent

assert BLOCK_BYTES == PIECE_BYTES, "the format has one piece for each block"

_RUN = re.compile(f"1{{1,{READ_BYTES_MAX // BLOCK_BYTES}}}")


class DiskCopy:
    """What the store has of a disk, and which blocks are owed: those are as of no checkpoint.

    :param had: the disk as of the checkpoint that the first reading names; None where unknown.
    """

    def __init__(self, had: Content | None) -> None:
        self._size_bytes = None if had is None else had.size_bytes
        self._lists = {} if had is None else dict(had.lists)
        # By a list's place, a bit for each block: those to read, and those that are zeros.
        self._owed: dict[int, tuple[int, int]] = {}
        self.incremental = had is not None

    @property
    def content(self) -> Content:
        """The disk, once nothing is owed."""
        assert self._size_bytes is not None
        assert not self._owed
        return Content(self._size_bytes, dict(self._lists))

    @property
    def places(self) -> list[int]:
        """The lists in which something is owed."""
        return sorted(self._owed)

    @property
    def owed_bytes(self) -> int:
        """How much is to be read."""
        return sum(data.bit_count() for data, _ in self._owed.values()) * BLOCK_BYTES

    def begin(self, reader: DiskReader) -> None:
        """Owe what has changed until a new checkpoint too."""
        old, size = self._size_bytes, reader.size_bytes
        self._size_bytes = size
        if not reader.incremental or old is None or old > size:
            self._lists, self._owed, self.incremental = {}, {}, False
            if reader.incremental:  # since something that the store does not have
                self._owe(Extent(0, size))
        elif old < size and old % BLOCK_BYTES:  # its last block has become longer
            self._owe(Extent(old - old % BLOCK_BYTES, 1))
        for extent in reader.extents:
            self._owe(extent)

    async def pay(
        self, place: int, reader: DiskReader, visit: Visit, read: Callable[[int], None]
    ) -> None:
        """Read and keep what is owed in one list. If that is cut off, all of it stays owed."""
        data, zeros = self._owed[place]
        runs = {}
        for first, count in _runs(data):
            offset = (place * LIST_BLOCKS + first) * BLOCK_BYTES
            length = min(count * BLOCK_BYTES, reader.size_bytes - offset)
            runs[first] = await reader.read(offset, length)
        old = self._lists.get(place, "")
        new = await visit.run(lambda store: contents.patched(store.pieces, old, runs, zeros))
        self._lists[place] = new
        del self._owed[place]
        read(sum(map(len, runs.values())))

    def _owe(self, extent: Extent) -> None:
        block, end = (
            extent.offset // BLOCK_BYTES,
            -(-(extent.offset + extent.length) // BLOCK_BYTES),
        )
        while block < end:
            place, first = divmod(block, LIST_BLOCKS)
            count = min(end - block, LIST_BLOCKS - first)
            bits = ((1 << count) - 1) << first
            data, zeros = self._owed.get(place, (0, 0))
            if extent.zero:
                self._owed[place] = (data & ~bits, zeros | bits)
            else:
                self._owed[place] = (data | bits, zeros & ~bits)
            block += count


def _runs(bits: int) -> Iterator[tuple[int, int]]:
    """The first and the number of blocks in a row that one call can read."""
    for match in _RUN.finditer(f"{bits:b}"[::-1]):
        yield match.start(), len(match[0])
