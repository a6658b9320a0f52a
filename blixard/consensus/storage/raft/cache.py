"""Caches log entries in memory: the tail of the log, and older entries that were recently read."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence

from blixard.consensus.core.messages import Entry
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES


def size_of(entry: Entry) -> int:
    """Return the size of an entry for the purpose of byte limits, including its overhead."""
    return len(entry.data) + ENTRY_OVERHEAD_BYTES


class TailCache:
    """The last consecutive entries of the log, up to ``limit`` bytes.

    The last entry written is always cached, whatever its size. Evicted entries are freed in
    batches, so memory use can reach twice the limit.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        # Entries before _start have been evicted but not yet freed.
        self._entries: list[Entry] = []
        self._start = 0
        self._bytes = 0

    def extend(self, entries: Sequence[Entry]) -> None:
        """Append one or more entries, replacing cached entries from their first index onwards."""
        self.truncate(entries[0].index)
        self._entries += entries
        self._bytes += sum([len(entry.data) for entry in entries])
        self._bytes += len(entries) * ENTRY_OVERHEAD_BYTES
        while self._bytes > self._limit and len(self._entries) > self._start + 1:
            self._drop_first()

    def truncate(self, index: int) -> None:
        """Drop the entries from ``index`` on."""
        while len(self._entries) > self._start and self._entries[-1].index >= index:
            self._bytes -= size_of(self._entries.pop())

    def drop_through(self, index: int) -> None:
        """Drop the entries up to ``index``."""
        while len(self._entries) > self._start and self._entries[self._start].index <= index:
            self._drop_first()

    @property
    def first_index(self) -> int | None:
        """Index of the first cached entry, or None if the cache is empty."""
        return self._entries[self._start].index if len(self._entries) > self._start else None

    def slice(self, lo: int, hi: int) -> list[Entry]:
        """Return the entries in [lo, hi), all of which must be cached."""
        if lo >= hi:
            return []
        first = self._start + lo - self._entries[self._start].index
        return self._entries[first : first + hi - lo]

    def _drop_first(self) -> None:
        self._bytes -= size_of(self._entries[self._start])
        self._start += 1
        if self._start > 1000 and self._start * 2 > len(self._entries):
            del self._entries[: self._start]
            self._start = 0


class ReadCache:
    """An LRU cache of entries read from disk, limited to ``limit`` bytes."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._entries: OrderedDict[int, Entry] = OrderedDict()
        self._bytes = 0

    def get_range(self, lo: int, hi: int) -> list[Entry]:
        """Return the cached entries in [lo, hi), stopping at the first miss."""
        cached: list[Entry] = []
        for index in range(lo, hi):
            entry = self._entries.get(index)
            if entry is None:
                break
            self._entries.move_to_end(index)
            cached.append(entry)
        return cached

    def put(self, entries: Sequence[Entry]) -> None:
        """Add entries to the cache."""
        for entry in entries:
            if entry.index not in self._entries:
                self._entries[entry.index] = entry
                self._bytes += size_of(entry)
        while self._bytes > self._limit:
            self._bytes -= size_of(self._entries.popitem(last=False)[1])

    def clear(self) -> None:
        """Empty the cache, because the cached entries may have been truncated from the log."""
        self._entries.clear()
        self._bytes = 0
