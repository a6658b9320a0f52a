"""Manages a member's snapshot directory, in which files are named ``INDEX.snapshot``.

The two newest snapshots are kept, along with the log since the older snapshot. Corruption of the
newest snapshot therefore causes a longer replay but no data loss.

A snapshot at index 0 has no data. A joining member starts with such a snapshot and an empty
configuration. A log that was converted from version 0.1.0 or 0.2.0 without any snapshot also starts
at index 0, but with its node as the only voter.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from threading import Lock

import structlog

from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import SnapshotMeta
from blixard.consensus.storage.durable import make_directory, sync_directory_entries
from blixard.consensus.storage.files import remove_temporaries
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile, read_snapshot, write_snapshot
from blixard.consensus.storage.segment import RECOVERY_ADVICE
from blixard.model.errors import BlixardError, Code

RETAINED_SNAPSHOTS = 2

_SUFFIX = ".snapshot"
_DAMAGED_SUFFIX = ".damaged"

_log = structlog.get_logger(__name__)


class SnapshotDirectory:
    """An open snapshot directory. `save` and `adopt` may run concurrently in two threads."""

    def __init__(self, directory: Path, newest: SnapshotFile) -> None:
        self._directory = directory
        self.newest = newest
        # Held while publishing a snapshot and deleting older snapshots, but not while writing.
        self._lock = Lock()

    @classmethod
    def create(
        cls, directory: Path, first: SnapshotMeta, chunks: Iterable[bytes]
    ) -> SnapshotDirectory:
        """Create the directory and write the first snapshot."""
        make_directory(directory)
        return cls(directory, write_snapshot(snapshot_path(directory, first), first, chunks))

    @classmethod
    def open(cls, directory: Path) -> SnapshotDirectory:
        """Find the newest valid snapshot and remove the files of an interrupted save.

        A corrupt snapshot is renamed and kept for inspection until the next save, and the previous
        snapshot is used. The caller must check that the log reaches back to that snapshot. Raises
        INTERNAL if no snapshot is valid.
        """
        make_directory(directory)
        remove_temporaries(directory)
        reasons: list[str] = []
        for path in reversed(_paths(directory)):
            snapshot = read_snapshot(path)
            if isinstance(snapshot, SnapshotFile):
                return cls(directory, snapshot)
            _log.error("snapshot_damaged", file=str(path), reason=snapshot)
            reasons.append(f"{path}, offset 0: {snapshot}")
            path.replace(path.with_name(path.name + _DAMAGED_SUFFIX))
            sync_directory_entries(directory)
        raise BlixardError(
            Code.INTERNAL,
            f"there is no intact snapshot in {directory} "
            f"({'; '.join(reasons) or 'no snapshot files'}). {RECOVERY_ADVICE}",
        )

    def save(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotFile:
        """Save the state after ``meta.index`` durably, and delete old snapshots.

        The newest `RETAINED_SNAPSHOTS` snapshots are kept. Raises the same errors as
        `write_snapshot`, or `Compacted` if a newer snapshot exists by the time the write finishes.
        Existing snapshots are then unchanged.
        """

        def begin_publishing() -> None:
            held.enter_context(self._lock)
            if meta.index < self.newest.meta.index:
                raise Compacted(meta.index)

        with ExitStack() as held:
            saved = write_snapshot(
                snapshot_path(self._directory, meta),
                meta,
                chunks,
                before_publishing=begin_publishing,
            )
            self.newest = saved
            self._prune(RETAINED_SNAPSHOTS)
        return saved

    def adopt(self, received: SnapshotFile) -> None:
        """Move a snapshot from the leader into the directory. The file must already be durable.

        The existing snapshots become useless for recovery, because the entries between them and
        this snapshot are missing. Safe to repeat after a crash.
        """
        path = snapshot_path(self._directory, received.meta)
        with self._lock:
            received.path.replace(path)
            sync_directory_entries(self._directory)
            sync_directory_entries(received.path.parent)
            self.newest = SnapshotFile(path, received.meta, received.ref, received.data_offset)

    def delete_older(self) -> None:
        """Delete all snapshots but the newest. The log must already start at that snapshot."""
        with self._lock:
            self._prune(1)

    @property
    def oldest_index(self) -> int:
        """The index of the oldest retained snapshot. Entries after it may still be needed."""
        with self._lock:
            return int(_paths(self._directory)[0].stem)

    def _prune(self, keep: int) -> None:
        for path in _paths(self._directory)[:-keep]:
            path.unlink(missing_ok=True)
        for path in self._directory.glob(f"*{_DAMAGED_SUFFIX}"):
            path.unlink(missing_ok=True)


def snapshot_path(directory: Path, meta: SnapshotMeta) -> Path:
    """Return the path of a snapshot in ``directory``."""
    return directory / f"{meta.index:020d}{_SUFFIX}"


def _paths(directory: Path) -> list[Path]:
    """Return the paths of the published snapshots, oldest first."""
    return sorted(directory.glob(f"*{_SUFFIX}"))
