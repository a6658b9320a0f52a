"""Marks on packs and backups: files in a store's `work`. Everything here blocks.

No new backup may count on a marked pack. ``damaged-PACK`` is empty. ``retired-TOKEN`` names packs
that are about to be removed, one a line, and ``waiting-TOKEN`` the leases that were there when they
were retired, and have to end first.

``unrestorable-MANIFEST`` says why a backup cannot be restored. It only informs users: a restore
decides by the pieces.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress

from blixard.backups import directory as files
from blixard.backups.directory import PACK, Directory
from blixard.backups.lease import Lease
from blixard.backups.manifest import Label, read_label
from blixard.backups.packs import Damaged
from blixard.backups.store_io.path import StorePath

_RETIRED = re.compile(r"retired-([0-9a-f]{16})")
_DAMAGED = "damaged-"
_UNRESTORABLE = "unrestorable-"
_BYTES_MAX = 64 << 20
_REASON_BYTES_MAX = 1024


def damaged(directory: Directory) -> set[str]:
    """The packs in which somebody has found damage."""
    names = directory.work.names()
    return {name.removeprefix(_DAMAGED) for name in names if name.startswith(_DAMAGED)}


def note_damage(directory: Directory, pack: str) -> None:
    """So that the next backup writes its pieces anew. A store that is read-only gets none."""
    with suppress(OSError):
        files.make(directory.work)
        damage_path(directory, pack).create(())


def damage_path(directory: Directory, pack: str) -> StorePath:
    """The mark of a damaged pack."""
    return directory.work / f"{_DAMAGED}{pack}"


def damaged_backups(directory: Directory) -> set[Label]:
    """The backups that are marked as damaged, including deleted ones whose mark is left."""
    names = (name for name in directory.work.names() if name.startswith(_UNRESTORABLE))
    return set(filter(None, (read_label(name.removeprefix(_UNRESTORABLE)) for name in names)))


def backup_damage(directory: Directory, label: Label) -> str:
    """Why a backup is marked as damaged; '' if it is not."""
    try:
        text = _backup_mark(directory, label).read(_REASON_BYTES_MAX).decode("ascii", "replace")
    except (FileNotFoundError, Damaged):
        return ""
    return "".join(filter(str.isprintable, text)) or "pieces are missing or damaged"


def set_backup_damage(directory: Directory, label: Label, reason: str) -> None:
    """Mark a backup as damaged, or unmark it if `reason` is ''. A read-only store gets no mark."""
    path = _backup_mark(directory, label)
    with suppress(OSError):
        if backup_damage(directory, label) != reason:
            path.unlink(missing_ok=True)
            if reason:
                files.make(directory.work)
                path.create([reason.encode()])


def retired(directory: Directory) -> dict[str, set[str]]:
    """The packs of each mark, by its token."""
    found = (_RETIRED.fullmatch(name) for name in directory.work.names())
    return {
        match[1]: set(filter(PACK.fullmatch, _lines(directory.work / match[0]) or ()))
        for match in found
        if match is not None
    }


def retire(directory: Directory, lease: Lease, token: str, packs: Iterable[str]) -> None:
    """Make a mark."""
    lease.publish(directory.work / f"retired-{token}", ["\n".join(sorted(packs)).encode()])


def is_ripe(directory: Directory, lease: Lease, token: str, writers: set[str]) -> bool:
    """Whether all have ended who may count on the packs of a mark.

    :param writers: the leases that are there, as seen after the mark was made.
    """
    path = directory.work / f"waiting-{token}"
    waiting = _lines(path)
    if waiting is None and writers:
        lease.publish(path, ["\n".join(sorted(writers)).encode()])
    return not (writers if waiting is None else waiting & writers)


def lift(directory: Directory, lease: Lease, token: str) -> None:
    """Remove a mark."""
    for kind in ("waiting", "retired"):
        lease.remove(directory.work / f"{kind}-{token}")


def _backup_mark(directory: Directory, label: Label) -> StorePath:
    return directory.work / f"{_UNRESTORABLE}{label.file}"


def _lines(path: StorePath) -> set[str] | None:
    try:
        return set(path.read(_BYTES_MAX).decode("ascii", "replace").split())
    except (FileNotFoundError, Damaged):
        return None
