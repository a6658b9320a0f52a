"""Implements the Raft core's `LogStorage` in memory."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

from blixard.consensus.core.errors import Compacted, SnapshotUnavailable, Unavailable
from blixard.consensus.core.messages import (
    ConfState,
    Entry,
    HardState,
    Snapshot,
    SnapshotMeta,
)
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES, NO_LIMIT


class MemoryStorage:
    """An in-memory log for tests and simulation.

    Appending n entries is O(n), regardless of the length of the log.
    """

    __slots__ = ("_conf_state", "_entries", "_hard_state", "_offset", "_sizes", "_snapshot")

    def __init__(self, snapshot: Snapshot | None = None) -> None:
        self._hard_state = HardState()
        self._begin_at(snapshot or Snapshot())

    def _begin_at(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._conf_state = snapshot.meta.conf_state
        # Entry i is _entries[i - _offset]. Element 0 is a placeholder for the entry before the log.
        self._offset = snapshot.meta.index
        self._entries: list[Entry] = [Entry(snapshot.meta.term, snapshot.meta.index)]
        # _sizes[k] is the cumulative size up to _entries[k], from an arbitrary origin. A byte limit
        # can then be applied with a binary search.
        self._sizes: list[int] = [0]

    def initial_state(self) -> tuple[HardState, ConfState]:
        """See `LogStorage`."""
        return self._hard_state, self._conf_state

    def entries(self, lo: int, hi: int, max_bytes: int) -> Sequence[Entry]:
        """See `LogStorage`."""
        start, end = lo - self._offset, hi - self._offset
        if start < 1:
            raise Compacted(lo)
        if end > len(self._entries):
            raise Unavailable(hi)
        if max_bytes < NO_LIMIT:
            # The first position whose cumulative size exceeds the limit is the first excluded.
            within = bisect_left(self._sizes, self._sizes[start - 1] + max_bytes + 1, start, end)
            end = max(within, min(start + 1, end))
        return self._entries[start:end]

    def term(self, index: int) -> int:
        """See `LogStorage`."""
        place = index - self._offset
        if place < 0:
            raise Compacted(index)
        if place >= len(self._entries):
            raise Unavailable(index)
        return self._entries[place].term

    def first_index(self) -> int:
        """See `LogStorage`."""
        return self._offset + 1

    def last_index(self) -> int:
        """See `LogStorage`."""
        return self._offset + len(self._entries) - 1

    def snapshot(self) -> Snapshot:
        """See `LogStorage`: the newest snapshot taken or applied."""
        if self._snapshot.meta.index == 0:
            raise SnapshotUnavailable
        return self._snapshot

    def set_hard_state(self, hard_state: HardState) -> None:
        """Store ``Ready.hard_state``."""
        self._hard_state = hard_state

    def set_conf_state(self, conf_state: ConfState) -> None:
        """Set the configuration for `initial_state` if no snapshot provides it."""
        self._conf_state = conf_state

    def append(self, entries: Sequence[Entry]) -> None:
        """Store ``Ready.entries``, replacing existing entries from their first index onwards.

        Entries that a snapshot already covers are skipped. Raises `Unavailable` if the entries
        would leave a gap.
        """
        if not entries:
            return
        place = entries[0].index - self._offset
        if place < 1:
            entries = entries[1 - place :]
            place = 1
            if not entries:
                return
        if place > len(self._entries):
            raise Unavailable(entries[0].index)
        del self._entries[place:], self._sizes[place:]
        self._entries.extend(entries)
        total = self._sizes[-1]
        more = accumulate((len(e.data) + ENTRY_OVERHEAD_BYTES for e in entries), initial=total)
        next(more)
        self._sizes.extend(more)

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Store ``Ready.snapshot``, which replaces the entire log.

        Raises `Compacted` if the snapshot is not newer than the current snapshot.
        """
        if snapshot.meta.index <= self._snapshot.meta.index:
            raise Compacted(snapshot.meta.index)
        self._begin_at(snapshot)

    def create_snapshot(self, index: int, conf_state: ConfState, data: bytes) -> Snapshot:
        """Record a snapshot of the state after the applied entry ``index``, keeping the log.

        Raises `Compacted` if the snapshot is not newer than the current snapshot, and `Unavailable`
        if ``index`` is beyond the log.
        """
        if index <= self._snapshot.meta.index:
            raise Compacted(index)
        meta = SnapshotMeta(index, self.term(index), conf_state)
        self._snapshot = Snapshot(meta, data)
        self._conf_state = conf_state
        return self._snapshot

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``. The caller must ensure that they are applied.

        Raises `Compacted` if they are already dropped, `Unavailable` if ``index`` is beyond the
        log.
        """
        place = index - self._offset
        if place < 1:
            raise Compacted(index)
        if place >= len(self._entries):
            raise Unavailable(index)
        self._entries[: place + 1] = [Entry(self._entries[place].term, index)]
        del self._sizes[:place]
        self._offset = index
