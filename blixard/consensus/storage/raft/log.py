"""Stores a member's hard state and entries in one log, so that one sync covers both.

Only one thread may write at a time. The core's reads (`RaftLog.entries`, `RaftLog.term` and the
indexes) may run concurrently in another thread and see a write once it has completed.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from threading import Lock

import structlog

from blixard.consensus.core.errors import Compacted, Unavailable
from blixard.consensus.core.messages import Entry, HardState, SnapshotMeta
from blixard.consensus.storage.log import SEGMENT_BYTES, Log
from blixard.consensus.storage.raft.cache import ReadCache
from blixard.consensus.storage.raft.extent import Extent, read_extent
from blixard.consensus.storage.raft.record import (
    Checkpoint,
    Reset,
    decode_payload,
    encode_checkpoint,
)
from blixard.consensus.storage.raft.view import LogView, encode_batch, write_blocker
from blixard.consensus.storage.record import Record
from blixard.consensus.storage.segment import RECOVERY_ADVICE, Segment, corruption_error
from blixard.model.errors import BlixardError, Code

TAIL_BYTES = 16 * 1024 * 1024
RECENT_BYTES = 8 * 1024 * 1024
ZERO_BYTES = 1024 * 1024

_log = structlog.get_logger(__name__)


class RaftLog:
    """An open Raft log directory, created by `RaftLog.create` or `RaftLog.open`."""

    def __init__(self, log: Log, view: LogView, recent_bytes: int) -> None:
        self._log = log
        self._view = view
        self._read_cache = ReadCache(recent_bytes)
        self._generation = 0  # incremented when entries that may be in `_read_cache` are replaced
        self._lock = Lock()

    @classmethod
    def create(
        cls,
        directory: Path,
        *,
        log_id: int,
        start: SnapshotMeta,
        hard_state: HardState,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> RaftLog:
        """Create an empty log that continues after ``start``, in a directory without segments."""
        view = LogView(log_id, TAIL_BYTES)
        view.initialize(Checkpoint(log_id, hard_state, start.index, start.term))
        log = Log.open(
            directory,
            segment_bytes=segment_bytes,
            opening=lambda: encode_checkpoint(view.checkpoint()),
        )
        return cls(log, view, RECENT_BYTES)

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        log_id: int,
        newest: SnapshotMeta,
        segment_bytes: int = SEGMENT_BYTES,
        tail_bytes: int = TAIL_BYTES,
        recent_bytes: int = RECENT_BYTES,
        zero_bytes: int = ZERO_BYTES,
    ) -> RaftLog:
        """Read and verify the log, and align it with the snapshot ``newest``.

        Raises INTERNAL if synced data is corrupt, files or entries are missing, or the log belongs
        to another member. Raises UNAVAILABLE if the disk is full.
        """
        if not any(directory.glob("*.log")):
            raise BlixardError(
                Code.INTERNAL,
                f"the log is damaged: there is no segment in {directory}, offset 0. "
                f"{RECOVERY_ADVICE}",
            )
        view = LogView(log_id, tail_bytes)

        def visit(segment: Segment, offset: int, record: Record) -> None:
            payload = decode_payload(record.payload)
            if isinstance(payload, str):
                raise corruption_error(segment.path, offset, payload)
            if isinstance(payload, Checkpoint) != (record.index == segment.first_index):
                raise corruption_error(
                    segment.path,
                    offset,
                    "a checkpoint must be the first record of each segment, and must appear "
                    "nowhere else",
                )
            if problem := view.apply_record(payload, segment, offset):
                raise corruption_error(segment.path, offset, problem)

        log = Log.open(
            directory,
            segment_bytes=segment_bytes,
            opening=lambda: encode_checkpoint(view.checkpoint()),
            visit=visit,
            zero_bytes=zero_bytes,
        )
        opened = cls(log, view, recent_bytes)
        try:
            opened._align_with_snapshot(directory, newest)
        except BaseException:
            log.close()
            raise
        return opened

    def _align_with_snapshot(self, directory: Path, newest: SnapshotMeta) -> None:
        """Make the log consistent with the snapshot ``newest``, then correct the hard state."""
        entries = self._view.entries
        if newest.index < entries.base:
            raise BlixardError(
                Code.INTERNAL,
                f"the log is damaged: {directory}: no readable snapshot covers the entries "
                f"{newest.index + 1} to {entries.base}, and the log begins after them. "
                f"{RECOVERY_ADVICE}",
            )
        reset: Reset | None = None
        if newest.index == entries.base:
            if entries.base_term not in (None, newest.term):
                raise BlixardError(
                    Code.INTERNAL,
                    f"the log is damaged: {directory}: entry {newest.index} has term "
                    f"{entries.base_term} in the log, but term {newest.term} in the snapshot. "
                    f"{RECOVERY_ADVICE}",
                )
            entries.base_term = newest.term
        elif newest.index > entries.last or entries.term(newest.index) != newest.term:
            # The node crashed after storing the leader's snapshot but before resetting the log.
            _log.warning(
                "log_behind_snapshot", last_index=entries.last, snapshot_index=newest.index
            )
            reset = Reset(newest.index, newest.term)
        elif entries.base_term is None:
            # The base, which is the entry just before the log's first entry, has an unknown term.
            # Make the first entry the base instead. That is safe because the snapshot covers it.
            self._view.compact(entries.base + 1)
        self._align_hard_state(directory, newest, reset)

    def _align_hard_state(self, directory: Path, newest: SnapshotMeta, reset: Reset | None) -> None:
        """Advance the term and commit index to the values that the snapshot and the log imply."""
        view = self._view
        state = view.hard_state
        last, last_term = (
            (reset.index, reset.term)
            if reset
            else (view.entries.last, view.entries.term(view.entries.last))
        )
        if state.commit > last:
            raise BlixardError(
                Code.INTERNAL,
                f"the log is damaged: {directory}: entries up to {state.commit} are committed, "
                f"but the log ends at {last}. {RECOVERY_ADVICE}",
            )
        term = max(state.term, last_term, newest.term)
        # A torn write may have stored entries of a new term but not the hard state with that term.
        # Adopt that term without a vote. This node cannot have voted in the new term, because it
        # would have synced the term and the vote in an earlier write.
        state = HardState(
            term=term,
            vote=state.vote if term == state.term else 0,
            commit=max(state.commit, newest.index),
        )
        if reset is not None:
            self.save(state, (), must_sync=True, reset=reset)
        else:
            view.hard_state = state

    @property
    def hard_state(self) -> HardState:
        """The newest hard state saved."""
        return self._view.hard_state

    @property
    def first_index(self) -> int:
        """Index of the first entry, or of the next entry to be written if the log is empty."""
        with self._lock:
            return self._view.entries.base + 1

    @property
    def last_index(self) -> int:
        """Index of the last entry, or `first_index` - 1 if the log is empty."""
        with self._lock:
            return self._view.entries.last

    def save(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        *,
        must_sync: bool,
        reset: Reset | None = None,
        stored_by_quorum: bool = False,
    ) -> None:
        """Write the changes as one batch with at most one fdatasync. See `RaftStore.save`.

        :param stored_by_quorum: true if a quorum of other nodes already stores this data. In that
            case, no fsync is forced for new entries, a new term or a new vote. A reset, which
            empties the log after a snapshot was installed, is always synced.

        Raises ValueError, without writing anything, for changes that a correct core never makes.
        """
        view = self._view
        base = reset.index if reset else view.entries.base
        if entries and entries[0].index <= base:
            entries = [entry for entry in entries if entry.index > base]
        state = hard_state or view.hard_state
        if problem := write_blocker(view, reset, entries, state):
            raise ValueError(f"invalid write to the log: {problem}")
        if state == view.hard_state:
            hard_state = None
        if hard_state is None and not entries and reset is None:
            return
        old = view.hard_state
        written = self._log.write(
            encode_batch(reset, entries, hard_state),
            sync=must_sync
            or reset is not None
            or (not stored_by_quorum and bool(entries))
            or (not stored_by_quorum and (state.term, state.vote) != (old.term, old.vote)),
        )
        if stored_by_quorum:
            self._log.keep_unsynced()  # Removing these entries would leave a gap before the next.
        with self._lock:
            if reset is not None or (entries and entries[0].index <= view.entries.last):
                self._generation += 1
                self._read_cache.clear()
            view.apply_batch(reset, entries, hard_state, written)

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, which a durable snapshot must cover.

        Segments without remaining entries are deleted. The hard state that they held is preserved
        in the checkpoint record that starts each later segment. Raises OSError if a segment cannot
        be deleted, which leaves the log valid.
        """
        with self._lock:
            if index > self._view.entries.base:
                self._view.compact(index)
            first = self._view.entries.first_segment() or self._log.last_segment
        self._log.trim(first.first_index - 1)

    def term(self, index: int) -> int:
        """Return the term of entry ``index``. Raises `Compacted` or `Unavailable`."""
        with self._lock:
            return self._view.entries.term(index)

    def entries(self, lo: int, hi: int, max_bytes: int) -> list[Entry]:
        """Return the entries in [lo, hi) that fit in ``max_bytes``, from cache or from disk.

        Raises INTERNAL if those entries are corrupt and `StorageError` if they cannot be read.
        """
        with self._lock:
            hi = self._fitting_end(lo, hi, max_bytes)
            tail_first = self._view.tail.first_index
            middle = hi if tail_first is None else max(lo, min(hi, tail_first))
            cached = self._read_cache.get_range(lo, middle)
            extents: list[Extent] = []
            next_index = lo + len(cached)
            while next_index < middle:
                extents.append(self._view.entries.extent(next_index, middle))
                next_index += len(extents[-1].offsets)
            from_tail = self._view.tail.slice(middle, hi)
            generation = self._generation
        from_disk = [entry for extent in extents for entry in read_extent(extent)]
        if from_disk:
            with self._lock:
                if generation == self._generation:
                    self._read_cache.put(from_disk)
        return [*cached, *from_disk, *from_tail]

    def _fitting_end(self, lo: int, hi: int, max_bytes: int) -> int:
        """Return ``hi``, lowered if the entries would exceed ``max_bytes``."""
        index = self._view.entries
        if lo <= index.base:
            raise Compacted(lo)
        if hi > index.last + 1:
            raise Unavailable(hi)
        return index.fitting_end(lo, hi, max_bytes)

    def close(self) -> None:
        """Close the files. Everything that `save` had to sync is already on disk."""
        self._log.close()
