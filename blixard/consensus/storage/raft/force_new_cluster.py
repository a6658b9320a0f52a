"""Creates a new single-voter log from one member's data after its cluster has lost quorum.

The new log is built in a separate directory and then replaces the old log. The old log is kept as a
backup. The new log continues from the old log's last index, so indexes never go backwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from blixard.consensus.core.messages import NO_NODE, ConfState, Entry, HardState, SnapshotMeta
from blixard.consensus.storage.durable import (
    make_directory,
    sync_directory_entries,
    translate_write_errors,
)
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.bootstrap import write_initial_files
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import (
    DirectoryState,
    state_of,
    translate_directory_errors,
)
from blixard.consensus.storage.raft.store import RaftStore

_READ_BYTES = 16 * 1024 * 1024


def all_entries(store: RaftStore) -> Iterator[Entry]:
    """Yield every entry after the newest snapshot, whether known to be committed or not.

    Entries above the commit index are included because the cluster may have committed them without
    this member learning of the commit.
    """
    newest, last = store.newest_snapshot, store.last_index()
    index = store.first_index() if newest is None else newest.meta.index + 1
    while index <= last:
        entries = store.entries(index, last + 1, _READ_BYTES)
        yield from entries
        index = entries[-1].index + 1


def create_sole_voter(
    directory: Path, identity: Identity, *, after: SnapshotMeta, state: Iterable[bytes]
) -> None:
    """Initialize ``directory`` for the only voter of the recovered cluster.

    :param after: the index and term after which the new log starts; ``conf_state`` is ignored.
    :param state: the state machine's initial data, in chunks.

    Files of an interrupted attempt are discarded. Raises FAILED_PRECONDITION if the directory is in
    use or unusable, and UNAVAILABLE if the disk is full.
    """
    voters = ConfState(voters=(identity.node_id,))
    first = SnapshotMeta(after.index + 1, after.term + 1, voters)
    with translate_directory_errors(directory):
        make_directory(directory)
        lock = DirectoryLock.acquire(directory)
        try:
            hard_state = HardState(first.term, NO_NODE, first.index)
            write_initial_files(directory, identity, first, state, hard_state)
        finally:
            lock.release()


def replace_directory(replacement: Path, directory: Path, backup: Path) -> None:
    """Rename ``directory`` to ``backup`` and then ``replacement`` to ``directory``.

    Can be repeated after a crash between the two renames. Raises FAILED_PRECONDITION if the
    directory is in use, and UNAVAILABLE or `StorageError` if a rename or sync fails.
    """
    assert state_of(replacement) is DirectoryState.MEMBER, "the new directory is complete"
    with translate_write_errors(directory):
        if directory.exists():
            lock = DirectoryLock.acquire(directory)
            try:
                directory.rename(backup)
                sync_directory_entries(directory.parent)
            finally:
                lock.release()
        replacement.rename(directory)
        sync_directory_entries(directory.parent)
