"""Manages the data directory of a node whose log is in etcd.

The directory holds only the node's identity.
"""

from __future__ import annotations

from pathlib import Path

from blixard.consensus.storage.durable import make_directory
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.identity import Identity, read_identity, write_identity
from blixard.consensus.storage.raft.layout import translate_directory_errors

_NO_LOG = 0  # the identity file has a field for the ID of the local log, which this engine lacks


def create(directory: Path, identity: Identity) -> None:
    """Write the node's identity to the directory. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the directory is unusable.
    """
    with translate_directory_errors(directory):
        make_directory(directory)
        write_identity(directory, identity, _NO_LOG)


def lock_directory(directory: Path) -> tuple[DirectoryLock, Identity | None]:
    """Lock the directory, creating it if needed, and return the lock and identity. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the directory is in use or unusable, INTERNAL if
        the identity file is corrupt.
    """
    with translate_directory_errors(directory):
        make_directory(directory)
        lock = DirectoryLock.acquire(directory)
        try:
            stored = read_identity(directory)
        except BaseException:
            lock.release()
            raise
        return lock, None if stored is None else stored[0]
