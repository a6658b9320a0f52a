"""Defines the layout of a member's data directory.

::

    lock                  locked by the process that has the directory open
    identity              the cluster and node IDs; marks the directory as a member's
    entries/*.log         the Raft log; ``entries`` can link to another disk (see `relocation`)
    states/*.snapshot     the snapshots
    incoming/             snapshots being received from the leader
    log-lost              exists if the log lacks entries that this member has acknowledged

A directory with ``log/NUMBER.log`` and no identity holds the data of version 0.1.0 or 0.2.0, which
this version cannot read. After its conversion, ``log`` remains, and is not used.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum
from pathlib import Path

from blixard.model.errors import BlixardError, Code

IDENTITY = "identity"
ENTRIES = "entries"
STATES = "states"
INCOMING = "incoming"
LOG_LOST = "log-lost"
_PRE_RAFT_LOG = "log"


class DirectoryState(Enum):
    """The kind of log that a data directory contains."""

    EMPTY = "no log"  # for `create_for_bootstrap` and `create_for_join`
    MEMBER = "the log of a member"  # for `RaftStore.open`


def state_of(directory: Path) -> DirectoryState:
    """Return the kind of log in ``directory``, which need not exist.

    :raises BlixardError: FAILED_PRECONDITION if the directory holds a log from before Raft.
    """
    if (directory / IDENTITY).exists():
        return DirectoryState.MEMBER
    if any(path.stem.isdigit() for path in (directory / _PRE_RAFT_LOG).glob("*.log")):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{directory} holds the data of Blixard 0.1.0 or 0.2.0, which this version cannot "
            "read: install Blixard 0.19.0, start blixardd once to convert the data, and upgrade "
            "again",
        )
    return DirectoryState.EMPTY


@contextmanager
def translate_directory_errors(directory: Path) -> Iterator[None]:
    """Convert an OSError from using the directory into FAILED_PRECONDITION."""
    try:
        yield
    except OSError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the data directory {directory} cannot be used: {error}"
        ) from error
