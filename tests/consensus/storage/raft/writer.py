"""A process that saves markers and prints each once `RaftStore.save` has returned.

``python -m tests.consensus.storage.raft.writer DIRECTORY COUNT [--no-sync | --sync-fails]``; a
COUNT of 0 means until killed. Each save holds several entries, every third one replaces the last
entry of the save before it in a new term, and each new term comes with a vote. ``--no-sync`` plants
an fdatasync that does nothing, ``--sync-fails`` one that reports EIO from the 21st call on.
"""

from __future__ import annotations

import errno
import itertools
import os
import sys
from pathlib import Path

from blixard.consensus.core.messages import Entry, HardState
from blixard.consensus.fatal import exit_process
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.store import RaftStore

IDENTITY = Identity(cluster_id="c", node_id=1, incarnation=1)
ENTRIES = 4


def main(directory: Path, count: int, segment_bytes: int) -> None:
    if state_of(directory) is DirectoryState.EMPTY:
        create_for_join(directory, IDENTITY)
    options = StoreOptions(segment_bytes=segment_bytes)
    store = RaftStore.open(directory, expected=IDENTITY, options=options)
    state, _ = store.initial_state()
    for _ in range(count) if count else itertools.count():
        term = state.term + 1
        last = store.last_index()
        first = max(state.commit + 1, last if term % 3 == 0 else last + 1)
        markers = [f"mark-{term:06d}-{part}." for part in range(ENTRIES)]
        entries = [
            Entry(term, first + part, data=markers[part].encode()) for part in range(ENTRIES)
        ]
        state = HardState(term, 1 + term % 3, max(0, first - 2))
        store.save(state, entries, must_sync=True)
        os.write(1, f"saved {term} {first} {' '.join(markers)}\n".encode())
    store.close()


def plant_failing_sync() -> None:
    real, calls = os.fdatasync, itertools.count(1)

    def fdatasync(fd: int) -> None:
        if next(calls) > 20:
            raise OSError(errno.EIO, "Input/output error")
        real(fd)

    os.fdatasync = fdatasync


if __name__ == "__main__":
    if "--no-sync" in sys.argv:
        os.fdatasync = lambda fd: None
    if "--sync-fails" in sys.argv:
        plant_failing_sync()
    small = 4096 if "--small-segments" in sys.argv else 1 << 24
    try:
        main(Path(sys.argv[1]), int(sys.argv[2]), small)
    except StorageError as error:
        exit_process(str(error))
