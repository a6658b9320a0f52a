"""Provides `RaftStore`, which stores a member's identity, hard state, entries and snapshots.

The driver writes to the store, and the core reads from it through `LogStorage`. Methods block on
disk I/O. `RaftStore.save` and `RaftStore.compact` must be called from a single thread.
`RaftStore.save_snapshot` and a `SnapshotReceiver` may run concurrently in one other thread.
`LogStorage` reads may come from any thread at any time and see a `save` once it has returned.

After a `StorageError` from any method, the disk's contents are unknown. The process must exit
without further disk I/O and without responding to any request.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from blixard.consensus.core.errors import Compacted, SnapshotUnavailable, Unavailable
from blixard.consensus.core.messages import ConfState, Entry, HardState, Snapshot, SnapshotMeta
from blixard.consensus.storage.durable import make_directory, translate_write_errors
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.identity import Identity, check_identity, read_identity
from blixard.consensus.storage.raft.layout import (
    ENTRIES,
    INCOMING,
    STATES,
    state_of,
    translate_directory_errors,
)
from blixard.consensus.storage.raft.log import RaftLog
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.record import Reset
from blixard.consensus.storage.raft.relocation import finish_move
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, SnapshotRef
from blixard.consensus.storage.raft.snapshot_receiver import (
    SnapshotOffer,
    SnapshotReceiver,
    discard_complete,
    discard_stale,
    find_received,
)
from blixard.consensus.storage.raft.snapshots import SnapshotDirectory
from blixard.model.errors import BlixardError, Code

_ref_decoder = msgspec.msgpack.Decoder(SnapshotRef)


_DEFAULTS = StoreOptions()


class RaftStore:
    """An open data directory, created by `RaftStore.open`. Implements `LogStorage`."""

    def __init__(
        self,
        directory: Path,
        lock: DirectoryLock,
        identity: tuple[Identity, int],
        log: RaftLog,
        snapshots: SnapshotDirectory,
    ) -> None:
        self._directory = directory
        self._lock = lock
        self.identity, self._log_id = identity
        self._log = log
        self._snapshots = snapshots
        self._closed = False

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        expected: Identity | None = None,
        options: StoreOptions = _DEFAULTS,
    ) -> RaftStore:
        """Lock, verify and recover a member's directory. Releases the lock on failure.

        A torn last write is truncated, which is safe because it was never acknowledged.

        :param expected: the identity of this node, or None to accept the stored identity.

        Raises FAILED_PRECONDITION if the directory is in use, unusable or uninitialized, or belongs
        to another member. Raises INTERNAL if the directory is corrupt, and UNAVAILABLE if the disk
        is full.
        """
        with translate_directory_errors(directory):
            make_directory(directory)
            lock = DirectoryLock.acquire(directory)
            try:
                return cls._open_locked(directory, lock, expected, options)
            except BaseException:
                lock.release()
                raise

    @classmethod
    def _open_locked(
        cls,
        directory: Path,
        lock: DirectoryLock,
        expected: Identity | None,
        options: StoreOptions,
    ) -> RaftStore:
        identity = read_identity(directory)
        if identity is None:
            state_of(directory)  # raises a better error for a log from before Raft
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{directory} is not the data directory of a cluster member: create a cluster, or "
                "join one",
            )
        if expected is not None:
            check_identity(directory, identity[0], expected)
        with translate_write_errors(directory):
            if not (directory / ENTRIES).is_dir():
                finish_move(directory)
        snapshots = SnapshotDirectory.open(directory / STATES)
        newest = snapshots.newest.meta
        discard_stale(directory / INCOMING, newest.index)
        log = RaftLog.open(
            directory / ENTRIES,
            log_id=identity[1],
            newest=newest,
            segment_bytes=options.segment_bytes,
            tail_bytes=options.tail_bytes,
            recent_bytes=options.recent_bytes,
            zero_bytes=options.zero_bytes,
        )
        return cls(directory, lock, identity, log, snapshots)

    # Reads by the core. See `LogStorage`.

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the hard state and the configuration of the newest snapshot.

        Start the core with ``Config.applied`` set to that snapshot's index, so that the core
        delivers the later committed entries again.
        """
        return self._log.hard_state, self._snapshots.newest.meta.conf_state

    def entries(self, lo: int, hi: int, max_bytes: int) -> Sequence[Entry]:
        """Return the entries in [lo, hi) that fit in ``max_bytes``, from cache or from disk.

        Raises INTERNAL if those entries are corrupt and `StorageError` if they cannot be read.
        """
        return self._log.entries(lo, hi, max_bytes)

    def term(self, index: int) -> int:
        """Return the term of entry ``index``. Raises `Compacted` or `Unavailable`."""
        return self._log.term(index)

    def first_index(self) -> int:
        """Return the first index that `entries` can return."""
        return self._log.first_index

    def last_index(self) -> int:
        """Return the last index in the log."""
        return self._log.last_index

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot. Its data is an encoded `SnapshotRef`, not the state.

        The driver sends the bytes of `newest_snapshot` separately. The recipient stores them with
        `receive` before it passes the SNAP (InstallSnapshot) message to its core.
        """
        newest = self.newest_snapshot
        if newest is None:
            raise SnapshotUnavailable
        return newest.descriptor

    @property
    def newest_snapshot(self) -> SnapshotFile | None:
        """The newest snapshot, or None if there is none with data.

        The result can be None only on a node that has just joined, or on a node whose log was
        converted from version 0.1.0 or 0.2.0 without a snapshot.
        """
        newest = self._snapshots.newest
        return newest if newest.meta.index else None

    # Writes by the driver.

    def save(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        *,
        must_sync: bool,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Store the contents of a `Ready` durably, with one fdatasync of the log.

        First, ``snapshot`` replaces the log. Its data must have been stored through `receive`.
        ``entries`` then replace existing entries from their first index onwards; entries that a
        snapshot covers are skipped. Without ``must_sync``, a change of only the commit index is not
        synced.

        This method does not check the size of entries, because it is too late to reject an
        entry that the cluster may have committed. The driver limits commands to
        `blixard.consensus.storage.record.PAYLOAD_BYTES_MAX` before proposing them.

        Raises UNAVAILABLE if the disk is full. Nothing may then be sent or acknowledged, and the
        call can be repeated. The log is unchanged, but ``snapshot`` may already have been moved
        into place. If the node restarts then, `open` resets the log to that snapshot.

        Raises ValueError for changes that a correct core never makes (a reverted term or vote, a
        replaced committed entry, a gap), FAILED_PRECONDITION if the snapshot has not been received,
        and `StorageError` for other failures.
        """
        reset: Reset | None = None
        if snapshot is not None:
            self._adopt(snapshot)
            reset = Reset(snapshot.meta.index, snapshot.meta.term)
        self._log.save(hard_state, entries, must_sync=must_sync, reset=reset)
        if snapshot is not None:
            with translate_write_errors(self._directory):
                self._snapshots.delete_older()
                discard_complete(self._directory / INCOMING, snapshot.meta.index)

    def save_committed(self, hard_state: HardState, entries: Sequence[Entry]) -> None:
        """Store committed entries on an agent node, which copies the log without being a member.

        There is no fsync, because a quorum already stores the entries. Entries lost in a power
        failure are fetched again. Raises the same errors as `save`.
        """
        self._log.save(hard_state, entries, must_sync=False, stored_by_quorum=True)

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, but not beyond the oldest retained snapshot.

        Two snapshots are retained. Keeping the log since the older snapshot allows recovery if the
        newer snapshot is corrupt. Raises UNAVAILABLE if a file cannot be deleted. The log is then
        still valid, only longer.
        """
        with translate_write_errors(self._directory):
            self._log.compact(min(index, self._snapshots.oldest_index))

    def save_snapshot(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotFile:
        """Save the applied state after ``meta.index`` durably, one chunk in memory at a time.

        Does not trim the log; `compact` does. Raises UNAVAILABLE if the disk is full, leaving
        existing snapshots unchanged. Raises `Compacted` if a newer snapshot exists, ValueError if
        the log has a different term at that index, and `StorageError` if a sync fails.
        """
        if meta.index < self._snapshots.newest.meta.index:
            raise Compacted(meta.index)
        self._check_term(meta)
        with translate_write_errors(self._directory):
            saved = self._snapshots.save(meta, chunks)
            # The core installs only snapshots that are ahead of the applied index, so received
            # snapshots up to this index will never be used.
            discard_complete(self._directory / INCOMING, meta.index)
        return saved

    def _check_term(self, meta: SnapshotMeta) -> None:
        try:
            term = self._log.term(meta.index)
        except Unavailable:
            raise ValueError(
                f"a snapshot at entry {meta.index} is past the last entry, {self.last_index()}"
            ) from None
        if term != meta.term:
            raise ValueError(
                f"entry {meta.index} has term {term} in the log, but term {meta.term} in the "
                "snapshot"
            )

    def receive(self, offer: SnapshotOffer) -> SnapshotReceiver:
        """Start or resume receiving the snapshot that a leader offers.

        Partial data of another snapshot is discarded. Complete snapshots are kept because the core
        may be about to install them. Pass the SNAP message to the core only after
        `SnapshotReceiver.finish`. Raises the same errors as `SnapshotReceiver`.
        """
        return SnapshotReceiver(self._directory / INCOMING, offer)

    def close(self) -> None:
        """Close the log and unlock the directory. A second call does nothing."""
        if not self._closed:
            self._closed = True
            self._log.close()
            self._lock.release()

    def _adopt(self, snapshot: Snapshot) -> None:
        """Move the received snapshot into place, unless an earlier attempt already did."""
        offer = SnapshotOffer(meta=snapshot.meta, ref=_ref_decoder.decode(snapshot.data))
        newest = self._snapshots.newest
        if (newest.meta, newest.ref) == (offer.meta, offer.ref):
            return
        with translate_write_errors(self._directory):
            received = find_received(self._directory / INCOMING, offer)
            if isinstance(received, str):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"the snapshot at entry {offer.meta.index} has not been received: {received}",
                )
            self._snapshots.adopt(received)
