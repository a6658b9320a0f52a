"""Creates a member's initial files, for a new cluster or a join.

The identity file is always written last, atomically. Until then the directory belongs to no member,
and the next attempt discards the files of an interrupted attempt.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from blixard.consensus.core.messages import NO_NODE, ConfState, HardState, SnapshotMeta
from blixard.consensus.storage.durable import (
    make_directory,
    sync_directory_entries,
    translate_write_errors,
)
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.identity import Identity, write_identity
from blixard.consensus.storage.raft.layout import (
    ENTRIES,
    IDENTITY,
    STATES,
    DirectoryState,
    state_of,
    translate_directory_errors,
)
from blixard.consensus.storage.raft.log import RaftLog
from blixard.consensus.storage.raft.record import SEGMENT_START_BYTES
from blixard.consensus.storage.raft.snapshots import SnapshotDirectory
from blixard.model.errors import BlixardError, Code, invalid

# Every founding member starts with a snapshot at this index and term. The initial members are
# recorded only in that snapshot, so a joining node cannot learn them from the log. Entry 1 is never
# in the log, which forces the leader to send a snapshot to every joining node.
BOOTSTRAP_INDEX, BOOTSTRAP_TERM = 1, 1


def create_for_bootstrap(
    directory: Path, identity: Identity, conf_state: ConfState, state: Iterable[bytes]
) -> None:
    """Initialize ``directory`` for a founding member of a new cluster.

    :param conf_state: the initial members; must be the same for all founders.
    :param state: the state machine's initial data, in chunks. It becomes the first snapshot.

    Raises INVALID_ARGUMENT if the member is not a voter, FAILED_PRECONDITION if the directory is in
    use, is unusable or contains a log, and UNAVAILABLE if the disk is full. The call can be
    repeated after UNAVAILABLE or a crash.
    """
    if identity.node_id not in conf_state.voters:
        raise invalid(
            "conf_state",
            f"the voters {list(conf_state.voters)} must include node {identity.node_id}: a node "
            "that is not an initial voter must join instead",
        )
    first = SnapshotMeta(BOOTSTRAP_INDEX, BOOTSTRAP_TERM, conf_state)
    hard_state = HardState(BOOTSTRAP_TERM, NO_NODE, BOOTSTRAP_INDEX)
    _create(directory, identity, first, state, hard_state)


def create_for_join(directory: Path, identity: Identity, members: Iterable[int] = ()) -> None:
    """Initialize ``directory`` for a joining node, which gets all state from the cluster.

    :param members: the Raft members. Only an agent node (a non-member) needs this list, because no
        leader contacts an agent: the agent must connect to a member itself.

    Raises the same errors as `create_for_bootstrap`, except INVALID_ARGUMENT.
    """
    first = SnapshotMeta(conf_state=ConfState(voters=tuple(sorted(members))))
    _create(directory, identity, first, (), HardState())


def _create(
    directory: Path,
    identity: Identity,
    first: SnapshotMeta,
    state: Iterable[bytes],
    hard_state: HardState,
) -> None:
    with translate_directory_errors(directory):
        make_directory(directory)
        lock = DirectoryLock.acquire(directory)
        try:
            if (existing := state_of(directory)) is not DirectoryState.EMPTY:
                raise _occupied_error(directory, existing.value)
            if not _is_incomplete(directory):
                raise _occupied_error(directory, f"a log without the file {IDENTITY}")
            write_initial_files(directory, identity, first, state, hard_state)
        finally:
            lock.release()


def write_initial_files(
    directory: Path,
    identity: Identity,
    first: SnapshotMeta,
    data: Iterable[bytes],
    hard_state: HardState,
) -> None:
    """Write a snapshot, then a log that continues from it, and finally the identity.

    :param hard_state: the hard state at the snapshot.

    The caller must hold the lock and must have checked that existing files can be discarded. Raises
    UNAVAILABLE if the disk is full.
    """
    log_id = int.from_bytes(os.urandom(8), "little")
    with translate_write_errors(directory):
        clear_incomplete(directory)
        SnapshotDirectory.create(directory / STATES, first, data)
        RaftLog.create(
            directory / ENTRIES, log_id=log_id, start=first, hard_state=hard_state
        ).close()
        write_identity(directory, identity, log_id)


def clear_incomplete(directory: Path) -> None:
    """Delete the files of an interrupted attempt."""
    for part in (ENTRIES, STATES):
        leftovers = list((directory / part).glob("*"))
        for path in leftovers:
            path.unlink()
        if leftovers:
            sync_directory_entries(directory / part)


def _is_incomplete(directory: Path) -> bool:
    """Return whether the directory is safe to overwrite.

    That is the case if it has no log, or only the empty log that an interrupted attempt left.
    """
    segments = list((directory / ENTRIES).glob("*.log"))
    states = [int(path.stem) for path in (directory / STATES).glob("*.snapshot")]
    return all(path.stat().st_size <= SEGMENT_START_BYTES for path in segments) and all(
        index <= BOOTSTRAP_INDEX for index in states
    )


def _occupied_error(directory: Path, content: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{directory} contains {content}, which will not be overwritten: open the directory, or "
        "move it away",
    )
