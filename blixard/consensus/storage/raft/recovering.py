"""Creates a new single-voter log from one member's data after its cluster has lost quorum.

The new log is built in a separate directory and then replaces the old log, which is kept. The new
log continues from the old log's last index, so indexes never go backwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from blixard.consensus.core.messages import (
    NOBODY,
    ConfState,
    Entry,
    HardState,
    SnapshotMeta,
)
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.creating import build
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of, unusable
from blixard.consensus.storage.raft.store import RaftStore
from blixard.consensus.storage.syncing import make_directory, sync_names, translated

_READ_BYTES = 16 * 1024 * 1024


def all_entries(store: RaftStore) -> Iterator[Entry]:
    """Yield every entry after the newest snapshot, whether known to be committed or not.

    An entry that this member acknowledged may have been committed without its knowledge.
    """
    newest, last = store.newest, store.last_index()
    index = store.first_index() if newest is None else newest.meta.index + 1
    while index <= last:
        entries = store.entries(index, last + 1, _READ_BYTES)
        yield from entries
        index = entries[-1].index + 1


def create_alone(
    directory: Path, identity: Identity, *, after: SnapshotMeta, state: Iterable[bytes]
) -> None:
    """Initialize ``directory`` for the only voter of a new incarnation of the cluster.

    :param after: the entry from which the log continues. Its configuration is ignored.
    :param state: the state machine's initial data, in chunks.

    Files of an interrupted attempt are discarded. Raises FAILED_PRECONDITION if the directory is in
    use or unusable, and UNAVAILABLE if the disk is full.
    """
    voters = ConfState(voters=(identity.node_id,))
    first = SnapshotMeta(after.index + 1, after.term + 1, voters)
    with unusable(directory):
        make_directory(directory)
        lock = DirectoryLock.acquire(directory)
        try:
            hard_state = HardState(first.term, NOBODY, first.index)
            build(directory, identity, first, state, hard_state, ())
        finally:
            lock.release()


def put_in_place(fresh: Path, directory: Path, kept: Path) -> None:
    """Rename ``directory`` to ``kept`` and then ``fresh`` to ``directory``.

    Can be repeated after a crash between the two renames. Raises FAILED_PRECONDITION if the
    directory is in use, and UNAVAILABLE or `StorageError` if a rename or sync fails.
    """
    assert state_of(fresh) is DirectoryState.MEMBER, "the new directory is complete"
    with translated(directory):
        if directory.exists():
            lock = DirectoryLock.acquire(directory)
            try:
                directory.rename(kept)
                sync_names(directory.parent)
            finally:
                lock.release()
        fresh.rename(directory)
        sync_names(directory.parent)
