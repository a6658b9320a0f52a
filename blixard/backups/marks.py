"""Marks packs (a backup store's data files) and backups. Every function blocks.

A mark is a file in the store's `work` directory. A new backup must not reuse a marked pack.

- ``damaged-PACK`` is an empty file that marks one pack as damaged.

- ``retired-TOKEN`` lists packs that pruning is about to remove, one per line. TOKEN is a random ID.

- ``waiting-TOKEN`` lists the leases of the backups that were running when those packs were retired.
  Each running backup holds a lease on the store. The listed backups may have reused the packs, so
  the removal waits until the leases end.

- ``unrestorable-MANIFEST`` holds the reason why a backup cannot be restored. The mark lowers the
  backup's rank, but does not prevent a restore, which checks the chunks itself.

- ``unpruned-TIME-TOKEN`` is an empty file that requests pruning. A node has deleted backups, and at
  TIME (Unix milliseconds) has left the pruning to the node whose backups end last.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress

from blixard.backups import directory as files
from blixard.backups.directory import PACK_NAME, StoreDirectory
from blixard.backups.lease import Lease
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_io.path import StorePath

_RETIRED = re.compile(r"retired-([0-9a-f]{16})")
_PRUNE_REQUEST = re.compile(r"unpruned-([0-9]{1,15})-[0-9a-f]{16}")
_DAMAGED = "damaged-"
_UNRESTORABLE = "unrestorable-"
_BYTES_MAX = 64 << 20
_REASON_BYTES_MAX = 1024


def damaged_packs(directory: StoreDirectory) -> set[str]:
    """Return the packs that are marked as damaged."""
    names = directory.work.list_names()
    return {name.removeprefix(_DAMAGED) for name in names if name.startswith(_DAMAGED)}


def mark_pack_damaged(directory: StoreDirectory, pack: str) -> None:
    """Mark a pack as damaged, so that backups stop reusing it. No effect on a read-only store."""
    with suppress(OSError):
        files.ensure_directory(directory.work)
        damage_path(directory, pack).create(())
        directory.work.sync()


def damage_path(directory: StoreDirectory, pack: str) -> StorePath:
    """Return the path of a pack's damage mark."""
    return directory.work / f"{_DAMAGED}{pack}"


def damaged_backups(directory: StoreDirectory) -> set[BackupLabel]:
    """Return the backups marked as damaged, including deleted backups whose mark remains."""
    names = (name for name in directory.work.list_names() if name.startswith(_UNRESTORABLE))
    return set(filter(None, (read_label(name.removeprefix(_UNRESTORABLE)) for name in names)))


def backup_damage(directory: StoreDirectory, label: BackupLabel) -> str:
    """Return why a backup is marked as damaged; '' if it is not."""
    try:
        text = _backup_mark(directory, label).read(_REASON_BYTES_MAX).decode("ascii", "replace")
    except (FileNotFoundError, CorruptDataError):
        return ""
    return "".join(filter(str.isprintable, text)) or "chunks are missing or damaged"


def set_backup_damage(directory: StoreDirectory, label: BackupLabel, reason: str) -> None:
    """Mark a backup as damaged, or unmark it if `reason` is ''. A read-only store gets no mark."""
    path = _backup_mark(directory, label)
    with suppress(OSError):
        if backup_damage(directory, label) != reason:
            path.unlink(missing_ok=True)
            if reason:
                files.ensure_directory(directory.work)
                path.create([reason.encode()])
            directory.work.sync()


def retired_packs(directory: StoreDirectory) -> dict[str, set[str]]:
    """Return the retired packs, by the token of their mark."""
    retired: dict[str, set[str]] = {}
    has_vanished = True
    # Pruning merges old marks, so the packs of a mark that has vanished may be in a new mark.
    while has_vanished:
        has_vanished = False
        for match in map(_RETIRED.fullmatch, directory.work.list_names()):
            if match is not None and match[1] not in retired:
                lines = _read_lines(directory.work / match[0])
                retired[match[1]] = set(filter(PACK_NAME.fullmatch, lines or ()))
                has_vanished |= lines is None
    return retired


def retire(directory: StoreDirectory, lease: Lease, token: str, packs: Iterable[str]) -> None:
    """Mark packs as retired."""
    lease.publish(directory.work / f"retired-{token}", ["\n".join(sorted(packs)).encode()])


def have_writers_ended(
    directory: StoreDirectory, lease: Lease, token: str, writers: set[str]
) -> bool:
    """Return whether every backup that may have reused the retired packs of `token` has ended.

    :param writers: the leases of the running backups. The caller must list them after retiring the
        packs, because an earlier list could miss a backup that reuses the packs.
    """
    path = directory.work / f"waiting-{token}"
    waiting = _read_lines(path)
    if waiting is None and writers:
        lease.publish(path, ["\n".join(sorted(writers)).encode()])
    return not (writers if waiting is None else waiting & writers)


def remove_retirement(directory: StoreDirectory, lease: Lease, token: str) -> None:
    """Remove a retirement mark."""
    for kind in ("waiting", "retired"):
        lease.remove(directory.work / f"{kind}-{token}")


def request_pruning(directory: StoreDirectory, now_ms: int) -> None:
    """Record that the store has the chunks of deleted backups."""
    files.ensure_directory(directory.work)
    (directory.work / f"unpruned-{now_ms}-{os.urandom(8).hex()}").create(())
    directory.work.sync()


def prune_requests(directory: StoreDirectory) -> dict[str, int]:
    """Return the time of each request for pruning, by the name of its mark."""
    matches = map(_PRUNE_REQUEST.fullmatch, directory.work.list_names())
    return {match[0]: int(match[1]) for match in matches if match is not None}


def _backup_mark(directory: StoreDirectory, label: BackupLabel) -> StorePath:
    return directory.work / f"{_UNRESTORABLE}{label.file_name}"


def _read_lines(path: StorePath) -> set[str] | None:
    try:
        return set(path.read(_BYTES_MAX).decode("ascii", "replace").split())
    except (FileNotFoundError, CorruptDataError):
        return None
