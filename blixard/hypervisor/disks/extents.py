"""Provides set operations on disk extents. No I/O. Results are sorted and non-overlapping."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, READ_BYTES_MAX, DiskReader, Extent


def total_bytes(extents: Iterable[Extent]) -> int:
    """Return the total length of the extents, including those that read as zeros."""
    return sum(extent.length for extent in extents)


def merge(extents: Iterable[Extent]) -> list[Extent]:
    """Merge unsorted, possibly overlapping extents into as few extents as possible.

    Where a data extent overlaps a zero extent (one that reads as zeros), the result is data.
    """
    ordered = sorted(extent for extent in extents if extent.length > 0)
    data = _coalesce(extent for extent in ordered if not extent.zero)
    zeros = _coalesce(extent for extent in ordered if extent.zero)
    return sorted([*data, *_subtract_sorted(zeros, data)])


def union(older: Iterable[Extent], newer: Iterable[Extent]) -> list[Extent]:
    """Return the union. Where extents overlap, `newer` decides whether the range is zero."""
    merged_newer = merge(newer)
    return merge([*_subtract_sorted(merge(older), merged_newer), *merged_newer])


def subtract(extents: Iterable[Extent], removed: Iterable[Extent]) -> list[Extent]:
    """Return the parts of `extents` that are not in `removed`."""
    return _subtract_sorted(merge(extents), merge(removed))


def intersect(extents: Iterable[Extent], bounds: Iterable[Extent]) -> list[Extent]:
    """Return the parts of `extents` that lie within `bounds`."""
    merged = merge(extents)
    return _subtract_sorted(merged, subtract(merged, bounds))


def within(ordered: Sequence[Extent], offset: int, length: int) -> list[Extent]:
    """Like `intersect` with one range, but fast for many sorted and non-overlapping extents."""
    first = bisect_right(ordered, offset, key=lambda extent: extent.offset + extent.length)
    end = bisect_left(ordered, offset + length, key=lambda extent: extent.offset)
    return intersect(ordered[first:end], [Extent(offset, length)])


def align_to_blocks(extents: Iterable[Extent], size_bytes: int) -> list[Extent]:
    """Round the extents outward to block boundaries, within a disk of `size_bytes`.

    A block is marked as zero only if the entire block is known to be zero.
    """
    aligned = []
    for offset, length, zero in merge(extents):
        end = min(offset + length, size_bytes)
        if end <= offset:
            break
        first, last = _round_down(offset), min(_round_up(end), size_bytes)
        inner, inner_end = _round_up(offset), end if end == size_bytes else _round_down(end)
        if zero and inner < inner_end:
            aligned.append(Extent(first, inner - first))
            aligned.append(Extent(inner, inner_end - inner, zero=True))
            aligned.append(Extent(inner_end, last - inner_end))
        else:
            aligned.append(Extent(first, last - first))
    return merge(aligned)


def extents_to_read(pending: Iterable[Extent], disk: DiskReader) -> list[Extent]:
    """Return the extents to read at this checkpoint.

    :param pending: the extents that the previous read session left unread.
    """
    if not disk.incremental:
        return list(disk.extents)
    return align_to_blocks(union(pending, disk.extents), disk.size_bytes)


def split_for_reading(
    extents: Iterable[Extent], max_bytes: int = READ_BYTES_MAX
) -> Iterator[Extent]:
    """Split data extents at multiples of `max_bytes`. Zero extents need no read or split."""
    for extent in extents:
        if extent.zero:
            yield extent
            continue
        offset, end = extent.offset, extent.offset + extent.length
        while offset < end:
            length = min(end - offset, max_bytes - offset % max_bytes)
            yield Extent(offset, length)
            offset += length


def _round_down(offset: int) -> int:
    return offset - offset % BLOCK_BYTES


def _round_up(offset: int) -> int:
    return _round_down(offset + BLOCK_BYTES - 1)


def _coalesce(ordered: Iterable[Extent]) -> list[Extent]:
    """Merge adjacent and overlapping extents, which must be sorted and of one kind."""
    runs: list[Extent] = []
    for extent in ordered:
        if runs and extent.offset <= runs[-1].offset + runs[-1].length:
            offset, length, zero = runs[-1]
            runs[-1] = Extent(offset, max(length, extent.offset + extent.length - offset), zero)
        else:
            runs.append(extent)
    return runs


def _subtract_sorted(extents: Sequence[Extent], holes: Sequence[Extent]) -> list[Extent]:
    """Subtract `holes` from `extents`. Both must be sorted and non-overlapping."""
    remaining = []
    index = 0
    for extent in extents:
        offset, end = extent.offset, extent.offset + extent.length
        while index < len(holes) and holes[index].offset < end:
            hole_end = holes[index].offset + holes[index].length
            if holes[index].offset > offset:
                remaining.append(Extent(offset, holes[index].offset - offset, extent.zero))
            offset = max(offset, hole_end)
            if hole_end > end:
                break
            index += 1
        if offset < end:
            remaining.append(Extent(offset, end - offset, extent.zero))
    return remaining
