"""Reckoning with parts of a disk. Pure. What is returned is in order and apart."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from blixard.vm.checkpoints import BLOCK_BYTES, READ_BYTES_MAX, DiskReader, Extent


def total_bytes(extents: Iterable[Extent]) -> int:
    """How much they hold, zeros included."""
    return sum(extent.length for extent in extents)


def joined(extents: Iterable[Extent]) -> list[Extent]:
    """The same parts in the fewest extents. They may come in any order and overlap.

    A part is zero only where no extent says that it has data.
    """
    given = sorted(extent for extent in extents if extent.length > 0)
    data = _runs(extent for extent in given if not extent.zero)
    zeros = _runs(extent for extent in given if extent.zero)
    return sorted([*data, *_cut_out(zeros, data)])


def union(older: Iterable[Extent], newer: Iterable[Extent]) -> list[Extent]:
    """All of both. Where they overlap, `newer` says whether a part is zero."""
    winning = joined(newer)
    return joined([*_cut_out(joined(older), winning), *winning])


def without(extents: Iterable[Extent], gone: Iterable[Extent]) -> list[Extent]:
    """What is left: of a reading that gave way, `without(to_read(...), done)` is still owed."""
    return _cut_out(joined(extents), joined(gone))


def within(extents: Iterable[Extent], bounds: Iterable[Extent]) -> list[Extent]:
    """The parts of `extents` that lie in `bounds`."""
    whole = joined(extents)
    return _cut_out(whole, without(whole, bounds))


def in_blocks(extents: Iterable[Extent], size_bytes: int) -> list[Extent]:
    """The whole blocks that they touch, of a disk of this size.

    A block is zero only where all of it is known to be.
    """
    found = []
    for offset, length, zero in joined(extents):
        end = min(offset + length, size_bytes)
        if end <= offset:
            break
        first, last = _down(offset), min(_up(end), size_bytes)
        inner, inner_end = _up(offset), end if end == size_bytes else _down(end)
        if zero and inner < inner_end:
            found.append(Extent(first, inner - first))
            found.append(Extent(inner, inner_end - inner, zero=True))
            found.append(Extent(inner_end, last - inner_end))
        else:
            found.append(Extent(first, last - first))
    return joined(found)


def to_read(owed: Iterable[Extent], disk: DiskReader) -> list[Extent]:
    """What makes a reader whole at this checkpoint, who owed that at the one named as `since`."""
    if not disk.incremental:
        return list(disk.extents)
    return in_blocks(union(owed, disk.extents), disk.size_bytes)


def reads(extents: Iterable[Extent], most_bytes: int = READ_BYTES_MAX) -> Iterator[Extent]:
    """Data cut at every multiple of `most_bytes`; zeros, which need no reading, are left whole."""
    for extent in extents:
        if extent.zero:
            yield extent
            continue
        offset, end = extent.offset, extent.offset + extent.length
        while offset < end:
            length = min(end - offset, most_bytes - offset % most_bytes)
            yield Extent(offset, length)
            offset += length


def _down(offset: int) -> int:
    return offset - offset % BLOCK_BYTES


def _up(offset: int) -> int:
    return _down(offset + BLOCK_BYTES - 1)


def _runs(ordered: Iterable[Extent]) -> list[Extent]:
    """Extents of one kind, with those made one that touch."""
    runs: list[Extent] = []
    for extent in ordered:
        if runs and extent.offset <= runs[-1].offset + runs[-1].length:
            offset, length, zero = runs[-1]
            runs[-1] = Extent(offset, max(length, extent.offset + extent.length - offset), zero)
        else:
            runs.append(extent)
    return runs


def _cut_out(extents: Sequence[Extent], holes: Sequence[Extent]) -> list[Extent]:
    """Both are in order and apart."""
    left = []
    index = 0
    for extent in extents:
        offset, end = extent.offset, extent.offset + extent.length
        while index < len(holes) and holes[index].offset < end:
            hole_end = holes[index].offset + holes[index].length
            if holes[index].offset > offset:
                left.append(Extent(offset, holes[index].offset - offset, extent.zero))
            offset = max(offset, hole_end)
            if hole_end > end:
                break
            index += 1
        if offset < end:
            left.append(Extent(offset, end - offset, extent.zero))
    return left
