"""Provides the core's view of the log: the stored entries, followed by the unstable entries.

    snapshot | first_index ... storage ... | offset ... unstable ... last_index
                        applied <= committed

Entries are unstable until the driver confirms that it has stored them. All lookups are O(1) or
O(log n) in the number of entries.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from blixard.consensus.core.errors import Compacted, LogLost, Unavailable
from blixard.consensus.core.messages import Entry, EntryKind, Snapshot
from blixard.consensus.core.storage import ENTRY_OVERHEAD_BYTES, NO_LIMIT, LogStorage, count_fitting


class RaftLog:
    """The log of one node. ``committed`` and ``applied`` never decrease."""

    __slots__ = (
        "_offset",
        "_shared",
        "_shared_from",
        "_shared_limit",
        "_storage",
        "applied",
        "committed",
        "pending_snapshot",
        "unstable",
    )

    def __init__(self, storage: LogStorage) -> None:
        self._storage = storage
        # All entries covered by the snapshot were committed and applied before it was taken.
        self.committed = self.applied = storage.first_index() - 1
        self._offset = storage.last_index() + 1
        self.unstable: list[Entry] = []
        self.pending_snapshot: Snapshot | None = None
        self._shared: tuple[Entry, ...] = ()
        self._shared_from = self._shared_limit = 0

    # Queries.

    def first_index(self) -> int:
        """Return the index of the first available entry, or of the next entry if there is none."""
        if self.pending_snapshot is not None:
            return self.pending_snapshot.meta.index + 1
        return self._storage.first_index()

    def last_index(self) -> int:
        """Return the last index that has an entry or is covered by the snapshot."""
        return self._offset + len(self.unstable) - 1

    def term(self, index: int) -> int:
        """Return the term of an entry. Raises `Compacted` or `Unavailable`."""
        position = index - self._offset
        if position >= 0:
            if position < len(self.unstable):
                return self.unstable[position].term
            raise Unavailable(index)
        snapshot = self.pending_snapshot
        if snapshot is None:
            return self._storage.term(index)
        if index == snapshot.meta.index:
            return snapshot.meta.term
        raise Compacted(index)

    def last_term(self) -> int:
        """Return the term of the last entry."""
        return self.unstable[-1].term if self.unstable else self.term(self.last_index())

    def matches(self, index: int, term: int) -> bool:
        """Return whether the log has an entry at ``index`` with the given ``term``."""
        try:
            return self.term(index) == term
        except (Compacted, Unavailable):
            return False

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Return whether a log ending at (index, term) is at least as up to date as this log.

        See the Raft paper, 5.4.1.
        """
        own_term = self.last_term()
        return term > own_term or (term == own_term and index >= self.last_index())

    def entries_from(self, lo: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return the entries from ``lo`` that fit in ``max_bytes``.

        The first entry is returned even if it exceeds the limit.

        A repeated call returns the same tuple, so entries for several followers are collected once
        and can be encoded once. Raises `Compacted`.
        """
        if lo == self._shared_from and max_bytes == self._shared_limit:
            return self._shared
        shared = self.slice(lo, self.last_index() + 1, max_bytes)
        self._shared, self._shared_from, self._shared_limit = shared, lo, max_bytes
        return shared

    def slice(self, lo: int, hi: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return the entries in [lo, hi) that fit in ``max_bytes``.

        The first entry is returned even if it exceeds the limit.

        Raises `Compacted`.
        """
        if lo >= hi:
            return ()
        offset = self._offset
        from_storage: tuple[Entry, ...] = ()
        if lo < offset:
            if self.pending_snapshot is not None:
                raise Compacted(lo)
            end = min(hi, offset)
            stored = tuple(self._storage.entries(lo, end, max_bytes))
            if len(stored) < end - lo or hi <= offset:
                return stored
            from_storage = stored
            if max_bytes < NO_LIMIT:
                max_bytes -= sum(len(e.data) + ENTRY_OVERHEAD_BYTES for e in stored)
        from_unstable = self.unstable[max(lo - offset, 0) : hi - offset]
        count = count_fitting(from_unstable, max_bytes)
        if from_storage:
            # Only the first entry of the result may exceed the limit, and that entry came from
            # storage. Every unstable entry must therefore fit.
            fits = len(from_unstable[0].data) + ENTRY_OVERHEAD_BYTES <= max_bytes
            return from_storage + tuple(from_unstable[:count]) if fits else from_storage
        return tuple(from_unstable[:count]) if count < len(from_unstable) else tuple(from_unstable)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Find the last entry whose index is at most ``index`` and whose term is at most ``term``.

        Returns the index and the term of that entry.

        Used after a rejected AppendEntries, when another node's log has no term above ``term`` up
        to ``index``. The local entries between the result and ``index`` have higher terms, so they
        cannot match that log and are skipped (paper, end of 5.3). The returned term is 0 if the
        entry has been compacted.
        """
        if index > self.last_index():
            return index, 0
        lo, hi = self.first_index() - 1, index
        if index < lo or self.term(lo) > term:
            return (min(index, lo - 1), 0) if lo else (0, 0)
        # Invariant: term(lo) <= term, and every entry after hi has a higher term.
        while lo < hi:
            middle = (lo + hi + 1) // 2
            if self.term(middle) <= term:
                lo = middle
            else:
                hi = middle - 1
        return lo, self.term(lo)

    # Updates.

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries, replacing any existing entries from their first index onwards."""
        first = entries[0].index
        assert first > self.committed, (
            f"cannot replace entry {first}: the commit index is {self.committed}"
        )
        position = first - self._offset
        if position <= 0:
            self._offset = first
            self.unstable = list(entries)
        else:
            del self.unstable[position:]
            self.unstable.extend(entries)
        self._shared_from = 0

    def try_append(self, index: int, term: int, entries: Sequence[Entry]) -> bool:
        """Append ``entries`` after the entry (index, term).

        Returns False if the log lacks that entry. If the log already has all of ``entries``, the
        entries after them are kept. A delayed message must not truncate entries from a newer
        message (paper, figure 2, AppendEntries 3).
        """
        if not self.matches(index, term):
            return False
        if entries:
            existing_count = self._count_existing(index, entries)
            if existing_count < len(entries):
                self.append(entries[existing_count:] if existing_count else entries)
        return True

    def _count_existing(self, index: int, entries: Sequence[Entry]) -> int:
        """Return how many of ``entries``, which follow ``index``, are already in the log."""
        if index == self.last_index():
            return 0
        # If an entry matches, so do all earlier entries (paper, 5.3, Log Matching).
        if self.matches(entries[-1].index, entries[-1].term):
            return len(entries)
        lo, hi = 0, len(entries) - 1
        while lo < hi:
            middle = (lo + hi) // 2
            if self.matches(entries[middle].index, entries[middle].term):
                lo = middle + 1
            else:
                hi = middle
        return lo

    def withdraw_unstable(self) -> list[Entry]:
        """Remove and return the unstable entries. Call only if no other node has received them."""
        withdrawn, self.unstable = self.unstable, []
        self._shared_from = 0
        return withdrawn

    def commit_to(self, index: int) -> None:
        """Advance the commit index. Raises `LogLost` if ``index`` is beyond the end of the log."""
        if index > self.committed:
            if index > self.last_index():
                raise LogLost(index, self.last_index())
            self.committed = index

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the log with a snapshot that is ahead of the commit index."""
        self.committed = snapshot.meta.index
        self._offset = snapshot.meta.index + 1
        self.unstable = []
        self.pending_snapshot = snapshot
        self._shared_from = 0

    # Applying and persisting.

    def has_entries_to_apply(self) -> bool:
        """Return whether there are committed entries to apply."""
        return self.committed > self.applied and self.pending_snapshot is None

    def entries_to_apply(self, max_bytes: int) -> tuple[Entry, ...]:
        """Return the next committed entries to apply. ``max_bytes`` is used as in `slice`."""
        if not self.has_entries_to_apply():
            return ()
        return self.slice(self.applied + 1, self.committed + 1, max_bytes)

    def durable_entries(self, lo: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return committed, stored entries from ``lo``. ``max_bytes`` is used as in `slice`."""
        if self.pending_snapshot is not None:
            return ()
        return self.slice(lo, min(self.committed + 1, self._offset), max_bytes)

    def has_unapplied_conf_change(self) -> bool:
        """Return whether a configuration change is committed but not yet applied."""
        # `applied` may lag until `RawNode.advance`, so entries after it may already be compacted.
        # Skip those entries: any configuration changes among them have been applied.
        lo = max(self.applied + 1, self.first_index())
        return any(self._conf_changes(lo, self.committed + 1))

    def second_last_conf_change(self) -> int:
        """Return the index of the second-to-last uncommitted configuration change, or 0."""
        second_last = latest = 0
        for index in self._conf_changes(self.committed + 1, self.last_index() + 1):
            second_last, latest = latest, index
        return second_last

    def _conf_changes(self, lo: int, hi: int) -> Iterator[int]:
        """Yield the indexes of the configuration changes in [lo, hi)."""
        # Read in batches so that a long log is never in memory all at once.
        while lo < hi:
            batch = self.slice(lo, hi, 1 << 20)
            for entry in batch:
                if entry.kind is not EntryKind.NORMAL:
                    yield entry.index
            lo += len(batch)

    def stable_to(self, index: int, term: int) -> None:
        """Record that storage has the entries up to (index, term)."""
        position = index - self._offset
        # A new leader may have replaced the entries during the write. The replacements are not
        # stored yet, so they stay unstable.
        if 0 <= position < len(self.unstable) and self.unstable[position].term == term:
            del self.unstable[: position + 1]
            self._offset = index + 1

    def stable_snapshot_to(self, index: int) -> None:
        """Record that the snapshot has been stored and applied to the state machine."""
        snapshot = self.pending_snapshot
        if snapshot is not None and snapshot.meta.index == index:
            self.pending_snapshot = None

    def applied_to(self, index: int) -> None:
        """Record that the state machine has applied the entries up to ``index``."""
        assert index <= self.committed, (
            f"applied index {index} exceeds commit index {self.committed}"
        )
        self.applied = max(self.applied, index)

    def snapshot(self) -> Snapshot:
        """Return a snapshot to send to a follower. Raises `SnapshotUnavailable`."""
        return self._storage.snapshot()
