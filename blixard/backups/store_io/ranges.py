"""Combines the ranges of a file into few requests. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable

SPAN_BYTES_MAX = 4 << 20
GAP_BYTES_MAX = 256 << 10
"""A longer gap takes more time to download than a separate request does."""
AMPLIFICATION_MAX = 4
"""A span is at most this many times as long as its ranges, because providers charge for bytes."""
FREE_GAP_BYTES = 16 << 10
"""A gap that costs about as much as a request, and is therefore always acceptable."""
PREFETCH_BYTES_MAX = 48 << 20
"""How much data a job may have announced with `StorePath.prefetch`, and not read yet."""


def merge_ranges(ranges: Iterable[tuple[int, int]], size: int) -> list[tuple[int, int]]:
    """Return sorted (start, end) spans that cover the (offset, length) ranges within `size`.

    The spans do not overlap, and no range is split.
    """
    spans: list[tuple[int, int]] = []
    wanted_bytes = 0
    for offset, length in sorted(ranges):
        end = min(offset + length, size)
        if offset >= end:
            continue
        wanted_bytes += end - offset
        if spans and _should_extend(spans[-1], offset, end, wanted_bytes):
            spans[-1] = (spans[-1][0], max(end, spans[-1][1]))
        else:
            spans.append((offset, end))
            wanted_bytes = end - offset
    return spans


def _should_extend(span: tuple[int, int], start: int, end: int, wanted_bytes: int) -> bool:
    gap, length = start - span[1], end - span[0]
    is_dense = gap <= GAP_BYTES_MAX and length <= AMPLIFICATION_MAX * wanted_bytes
    return gap < 0 or (length <= SPAN_BYTES_MAX and (gap <= FREE_GAP_BYTES or is_dense))
