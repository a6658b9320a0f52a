"""Indexes the disk location and term of each log entry, using 16 bytes of memory per entry."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Sequence

from blixard.consensus.core.errors import Compacted, Unavailable
from blixard.consensus.core.messages import Entry
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES
from blixard.consensus.storage.raft.extent import Extent
from blixard.consensus.storage.raft.record import ENTRY_HEADER_BYTES
from blixard.consensus.storage.raft.runs import RunLengthMap
from blixard.consensus.storage.record import RECORD_HEADER_BYTES
from blixard.consensus.storage.segment import Segment

_RECORD_BYTES = RECORD_HEADER_BYTES + ENTRY_HEADER_BYTES


class EntryIndex:
    """The locations and terms of the entries from ``base + 1`` to ``last``.

    ``base_term`` is the term of the entry ``base``, or None if that term is unknown.
    """

    def __init__(self, base: int, base_term: int | None) -> None:
        self.reset(base, base_term)

    def reset(self, base: int, base_term: int | None) -> None:
        """Drop all entries and continue after ``base``."""
        self.base = base
        self.base_term = base_term
        self._offsets = array("Q")
        # _totals[k] is the total size of the first k entries plus a constant that `compact` leaves
        # behind. Only differences between totals are used.
        self._totals = array("Q", [0])
        self._terms: RunLengthMap[int] = RunLengthMap()
        self._segments: RunLengthMap[Segment] = RunLengthMap()

    @property
    def last(self) -> int:
        """Index of the last entry, or ``base`` when there is none."""
        return self.base + len(self._offsets)

    def extend(self, entries: Sequence[Entry], segment: Segment, offset: int) -> None:
        """Index ``entries``, replacing any existing entries from their first index onwards.

        Their records start at ``offset`` in ``segment``. ``entries`` must be non-empty and ordered,
        and must leave no gap. If the first entry is at or below ``base``, the base is lowered and
        all indexed entries are dropped. That can happen during the replay of a log whose first
        segments were deleted: a later record may overwrite an entry that was in a deleted segment.
        """
        first = entries[0].index
        if first <= self.base:
            self.reset(first - 1, None)
        self.truncate(first)
        sizes = [ENTRY_OVERHEAD_BYTES + len(entry.data) for entry in entries]
        total = self._totals[-1]
        for size in sizes:
            total += size
            self._offsets.append(offset)
            self._totals.append(total)
            offset += size + _RECORD_BYTES - ENTRY_OVERHEAD_BYTES
        if entries[0].term == entries[-1].term:  # terms never decrease along the log
            self._terms.set_from(first, entries[0].term)
        else:
            for entry in entries:
                self._terms.set_from(entry.index, entry.term)
        self._segments.set_from(first, segment)

    def truncate(self, index: int) -> None:
        """Drop the entries from ``index`` onwards. ``index`` must be above the base."""
        if index <= self.last:
            position = index - self.base - 1
            del self._offsets[position:], self._totals[position + 1 :]
            self._terms.truncate(index)
            self._segments.truncate(index)

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, which must exist, but remember its term."""
        self.base_term = self.term(index)
        count = index - self.base
        del self._offsets[:count], self._totals[:count]
        self._terms.drop_before(index)
        self._segments.drop_before(index + 1)
        self.base = index

    def term(self, index: int) -> int:
        """Return the term of entry ``index``. Raises `Compacted` or `Unavailable`."""
        if index > self.last:
            raise Unavailable(index)
        if index > self.base:
            return self._terms.at(index)
        if index < self.base or self.base_term is None:
            raise Compacted(index)
        return self.base_term

    def first_segment(self) -> Segment | None:
        """Return the segment of the first entry, or None if there are no entries."""
        return self._segments.at(self.base + 1) if self._offsets else None

    def fitting_end(self, lo: int, hi: int, max_bytes: int) -> int:
        """Return the exclusive end of the prefix of [lo, hi) that fits in ``max_bytes``.

        The prefix has at least one entry.
        """
        start, end = lo - self.base, hi - self.base
        limit = self._totals[start - 1] + max_bytes
        # The prefix ends before the first entry whose cumulative size exceeds the limit.
        fitting = bisect_left(self._totals, limit + 1, start, end)
        return self.base + max(fitting, min(start + 1, end))

    def extent(self, lo: int, hi: int) -> Extent:
        """Return the location of the longest prefix of [lo, hi) that is in a single segment."""
        segment = self._segments.at(lo)
        end = lo + 1
        while end < hi and self._segments.at(end) is segment:
            end += 1
        first, stop = lo - self.base - 1, end - self.base - 1
        offsets = tuple(self._offsets[first:stop])
        data_bytes = self._totals[stop] - self._totals[stop - 1] - ENTRY_OVERHEAD_BYTES
        return Extent(segment, lo, offsets, offsets[-1] + _RECORD_BYTES + data_bytes)
