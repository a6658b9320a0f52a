"""Pins the backups that live restores are reading, for all clusters. Every function blocks.

A pin is the empty file ``pinned-COPY.MANIFEST`` in the store's `work` directory. A lease would not
do: a pin must outlast a host that is down for days, and must work in a bucket.

A deletion announces itself with the file ``deleting-TOKEN.MANIFEST``. Each side creates its own
file before it looks for the other's, so a restore and a deletion never both proceed.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from blixard.backups.directory import StoreDirectory, ensure_directory
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.store_io.path import StorePath
from blixard.model.errors import BlixardError, Code, Reason

EXPIRY_SECONDS = 30 * 86_400
"""Ends the pin of a cluster that is gone, or that could not reach the store at the copy's end."""
DELETION_SECONDS = 600
"""Ends the announcement of a deletion that was interrupted."""
_PREFIX, _DELETING = "pinned-", "deleting-"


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
    return _marked_ids(directory, _PREFIX, EXPIRY_SECONDS)


def pinned_error(backup_id: str) -> BlixardError:
    """Return the refusal to delete a pinned backup."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"a live restore is reading backup {backup_id}: wait until it finishes. If no "
        "cluster is running that restore any more, delete the backup with --data-lost",
        field="backups",
        reason=Reason.LIVE_COPY,
    )


@contextmanager
def announcing_deletion(directory: StoreDirectory, label: BackupLabel) -> Iterator[None]:
    """Keep a live restore of the backup from beginning. Read the pins inside this context."""
    path = directory.work / f"{_DELETING}{os.urandom(4).hex()}.{label.file_name}"
    with suppress(OSError):  # A deletion must also work in a full store.
        ensure_directory(directory.work)
        path.create(())
    try:
        yield
    finally:
        with suppress(OSError):
            path.unlink()


def check_no_deletion(directory: StoreDirectory, label: BackupLabel) -> None:
    """Raise FAILED_PRECONDITION if a deletion of the backup may have missed its new pin."""
    if label.id in _marked_ids(directory, _DELETING, DELETION_SECONDS):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"backup {label.id} is being deleted: choose another backup. If that deletion was "
            f"interrupted, try again in {DELETION_SECONDS // 60} minutes",
            field="backup",
        )


def deletion_announcements(directory: StoreDirectory) -> dict[StorePath, BackupLabel]:
    """Return the backup of each announcement, including the announcements that have expired."""
    return {
        directory.work / name: label
        for name in directory.work.list_names()
        if name.startswith(_DELETING) and (label := read_label(name.partition(".")[2]))
    }


def _marked_ids(directory: StoreDirectory, prefix: str, expiry_seconds: float) -> set[str]:
    marked = set()
    for name in directory.work.list_names():
        if name.startswith(prefix) and (label := read_label(name.partition(".")[2])):
            with suppress(FileNotFoundError):
                if time.time() - (directory.work / name).lstat().st_mtime < expiry_seconds:
                    marked.add(label.id)
    return marked


def _path(directory: StoreDirectory, label: BackupLabel, copy_id: str) -> StorePath:
    return directory.work / f"{_PREFIX}{copy_id}.{label.file_name}"
