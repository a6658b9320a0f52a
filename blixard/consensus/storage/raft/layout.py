"""Defines the layout of a member's data directory, including files of the single-node engine.

::

    lock                  locked by the process that has the directory open
    identity              the cluster and node IDs; marks the directory as a member's
    entries/*.log         the Raft log; ``entries`` can link to another disk (see `relocation`)
    states/*.snapshot     the snapshots
    incoming/             snapshots being received from the leader
    log-lost              exists if the log lacks entries that this member has acknowledged

Before Blixard used Raft, its single-node engine wrote ``log/*.log`` and ``snapshots/*.snapshot``.
After the upgrade to Raft, ``log`` contains only a guard file. The single-node engine expects
numeric file names there, and refuses to start because the guard file's name is not a number. So an
old version cannot start an empty log in this directory.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum
from pathlib import Path

from blixard.consensus.storage.durable import atomic_write, sync_directory_entries
from blixard.consensus.storage.files import write_all
from blixard.model.errors import BlixardError, Code

IDENTITY = "identity"
ENTRIES = "entries"
STATES = "states"
INCOMING = "incoming"
LOG_LOST = "log-lost"
OLD_LOG = "log"
OLD_SNAPSHOTS = "snapshots"

_GUARD = "moved-to-entries.log"
_GUARD_TEXT = b"""\
This log was taken over by a version of Blixard with the Raft engine; it goes on in ../entries.
An older version must not be started on this directory: it would begin an empty state.
"""


class DirectoryState(Enum):
    """The kind of log that a data directory contains."""

    EMPTY = "no log"  # for `create_for_bootstrap` and `create_for_join`
    SINGLE_NODE = "the log of the single-node engine"  # for `upgrade_single_node`
    MEMBER = "the log of a member"  # for `RaftStore.open`


def state_of(directory: Path) -> DirectoryState:
    """Return the kind of log in ``directory``, which need not exist."""
    if (directory / IDENTITY).exists():
        return DirectoryState.MEMBER
    return DirectoryState.SINGLE_NODE if old_segments(directory) else DirectoryState.EMPTY


@contextmanager
def translate_directory_errors(directory: Path) -> Iterator[None]:
    """Convert an OSError from using the directory into FAILED_PRECONDITION."""
    try:
        yield
    except OSError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the data directory {directory} cannot be used: {error}"
        ) from error


def old_segments(directory: Path) -> list[Path]:
    """Return the segment files of the single-node engine's log, oldest first."""
    return sorted(path for path in (directory / OLD_LOG).glob("*.log") if path.stem.isdigit())


def write_guard(directory: Path) -> None:
    """Write the guard file that keeps the single-node engine from starting.

    Raises the same errors as `atomic_write`.
    """
    with atomic_write(directory / OLD_LOG / _GUARD) as fd:
        write_all(fd, _GUARD_TEXT)


def remove_guard(directory: Path) -> None:
    """Remove an interrupted upgrade's guard file, so that the old log can be opened again."""
    (directory / OLD_LOG / _GUARD).unlink(missing_ok=True)


def remove_old_files(directory: Path) -> None:
    """Delete the single-node engine's files. Raises OSError."""
    for part, old in (
        (OLD_SNAPSHOTS, list((directory / OLD_SNAPSHOTS).glob("*"))),
        (OLD_LOG, old_segments(directory)),
    ):
        for path in old:
            path.unlink()
        if old:
            sync_directory_entries(directory / part)
