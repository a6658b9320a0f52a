"""Converts the data of the pre-Raft single-node engine into the Raft log of a one-node cluster.

Entries keep their indexes and get term 1. The hard state records that the node voted for itself in
that term. All entries count as committed, because the old engine acknowledged every synced entry
and applied its entire log at startup. The newest snapshot is carried over, with the node as the
only voter. If there is no snapshot, an entry that adds the node as a voter is appended. This node
does not need that entry, because the node is a voter in its own initial configuration. The entry is
for members that join later: they replay the log from an empty configuration, and learn of the first
voter only from that entry.

The old files are unchanged until the new files are durable. The steps are:

1. Write the snapshot and the log.
2. Write the guard file that stops the old engine (see `blixard.consensus.storage.raft.layout`).
3. Write the identity file, which marks the directory as converted.
4. Delete the old files.

After a crash before step 3, the upgrade is repeated from the old files. After a crash following
step 3, the next `RaftStore.open` deletes the old files.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import structlog

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    SnapshotMeta,
    encode_conf_change,
)
from blixard.consensus.storage.durable import make_directory, translate_write_errors
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft.bootstrap import write_initial_files
from blixard.consensus.storage.raft.identity import Identity, check_identity, read_identity
from blixard.consensus.storage.raft.layout import (
    OLD_LOG,
    OLD_SNAPSHOTS,
    DirectoryState,
    remove_guard,
    remove_old_files,
    state_of,
    translate_directory_errors,
    write_guard,
)
from blixard.consensus.storage.segment import RECOVERY_ADVICE
from blixard.consensus.storage.snapshot import Snapshot, newest_snapshot
from blixard.model.errors import BlixardError, Code

TERM = 1
BATCH_ENTRIES = 512
BATCH_BYTES = 8 * 1024 * 1024

_log = structlog.get_logger(__name__)


def upgrade_single_node(directory: Path, identity: Identity) -> None:
    """Convert the single-node engine's log, unless it has already been converted.

    Raises FAILED_PRECONDITION if the directory is in use, is unusable, has no such log or belongs
    to another member, and INTERNAL if the log is corrupt. Raises UNAVAILABLE if the disk is full;
    the upgrade needs about as much free space as the old files occupy. The call can be repeated
    after any error or crash.
    """
    with translate_directory_errors(directory):
        make_directory(directory)
        lock = DirectoryLock.acquire(directory)
        try:
            stored_identity = read_identity(directory)
            if stored_identity is not None:
                check_identity(directory, stored_identity[0], identity)
            elif state_of(directory) is DirectoryState.SINGLE_NODE:
                _convert(directory, identity)
            else:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{directory} contains no log of the single-node engine: there is nothing to "
                    "upgrade",
                )
            with translate_write_errors(directory):
                remove_old_files(directory)
        finally:
            lock.release()


def _convert(directory: Path, identity: Identity) -> None:
    remove_guard(directory)
    newest = newest_snapshot(directory / OLD_SNAPSHOTS) or Snapshot(index=0, data=b"")
    with closing(Log.open(directory / OLD_LOG)) as log:
        if log.first_index > newest.index + 1:
            raise BlixardError(
                Code.INTERNAL,
                f"{directory}: no readable snapshot covers the entries {newest.index + 1} to "
                f"{log.first_index - 1}, and the log begins after them. {RECOVERY_ADVICE}",
            )
        term = TERM if newest.index else 0
        voter = ConfState(voters=(identity.node_id,))
        write_initial_files(
            directory,
            identity,
            SnapshotMeta(newest.index, term, voter),
            (newest.data,),
            HardState(TERM, identity.node_id, newest.index),
            _batches(log, newest.index, identity.node_id),
            before_identity=lambda: write_guard(directory),
        )
        _log.info(
            "single_node_log_taken_over",
            snapshot_index=newest.index,
            last_index=max(log.last_index, newest.index),
        )


def _batches(log: Log, after: int, node: int) -> Iterator[list[Entry]]:
    """Yield the old entries as batches of Raft entries.

    If there is no snapshot to record the configuration, end with an entry that adds ``node``.
    """
    batch: list[Entry] = []
    size = 0
    for record in log.entries(after):
        batch.append(Entry(TERM, record.index, EntryKind.NORMAL, record.payload))
        size += len(record.payload)
        if len(batch) >= BATCH_ENTRIES or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if not after:
        add = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.ADD_VOTER, node),))
        data = encode_conf_change(add)
        batch.append(Entry(TERM, log.last_index + 1, EntryKind.CONF_CHANGE_V2, data))
    if batch:
        yield batch
