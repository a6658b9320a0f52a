"""Pins the backups that live restores are reading, for all clusters. Every function blocks.

A pin is the empty file ``pinned-COPY.MANIFEST`` in the store's `work` directory. A lease would not
do: a pin must outlast a host that is down for days, and must work in a bucket.
"""

from __future__ import annotations

import time
from contextlib import suppress

from blixard.backups.directory import StoreDirectory, ensure_directory
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.store_io.path import StorePath

EXPIRY_SECONDS = 30 * 86_400
"""Ends the pin of a cluster that is gone, or that could not reach the store at the copy's end."""
_PREFIX = "pinned-"


def pin(directory: StoreDirectory, label: BackupLabel, copy_id: str) -> bool:
    """Pin a backup. Return False if the store cannot be written."""
    try:
        ensure_directory(directory.work)
        _path(directory, label, copy_id).create(())
        directory.work.sync()
    except OSError:
        return False
    return True


def unpin(directory: StoreDirectory, label: BackupLabel, copy_id: str) -> None:
    """Remove a pin, if the pin exists."""
    if (path := _path(directory, label, copy_id)).exists():
        path.unlink(missing_ok=True)


def pinned_ids(directory: StoreDirectory) -> set[str]:
    """Return the IDs of the pinned backups."""
    pinned = set()
    for name in directory.work.list_names():
        if name.startswith(_PREFIX) and (label := read_label(name.partition(".")[2])):
            with suppress(FileNotFoundError):
                if time.time() - (directory.work / name).lstat().st_mtime < EXPIRY_SECONDS:
                    pinned.add(label.id)
    return pinned


def _path(directory: StoreDirectory, label: BackupLabel, copy_id: str) -> StorePath:
    return directory.work / f"{_PREFIX}{copy_id}.{label.file_name}"
