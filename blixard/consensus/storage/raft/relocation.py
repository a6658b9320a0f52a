"""Moves the log's segments to another disk and back. The caller must hold the directory's lock.

On another disk, ``entries`` is a symbolic link to the segments. The identity and the snapshots stay
in the member's directory, so a disk that is not mounted never looks like a new node.

A move copies the segments to ``entries.next``. Renaming ``entries`` to ``entries.old`` commits the
move. After a crash, `finish_move` discards an uncommitted copy and completes a committed move.
"""

from __future__ import annotations

import os
import secrets
import shutil
from pathlib import Path

import structlog

from blixard.consensus.storage.durable import atomic_write, make_directory, sync_directory_entries
from blixard.consensus.storage.files import write_all
from blixard.consensus.storage.raft.layout import ENTRIES
from blixard.model.errors import BlixardError, Code

_NEXT, _OLD = f"{ENTRIES}.next", f"{ENTRIES}.old"
_CHUNK_BYTES = 1 << 20

_log = structlog.get_logger(__name__)


def segment_location(directory: Path) -> Path | None:
    """Return the directory on another disk that holds the segments, or None."""
    entries = directory / ENTRIES
    return entries.readlink().parent if entries.is_symlink() else None


def check_segments_present(directory: Path) -> None:
    """Raise FAILED_PRECONDITION if the segments are on a disk that is not there."""
    entries = directory / ENTRIES
    if entries.is_symlink() and not entries.is_dir():
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the Raft log is in {entries.readlink()}, which does not exist: mount the disk that "
            f'holds {entries.readlink().parent}. If that disk is lost, see "A node has lost its '
            'Raft log" in docs/operations/recovery.md',
        )


def move_segments(directory: Path, location: Path | None) -> None:
    """Move the segments below `location`, or back into `directory`. Raises OSError."""
    entries, staged = directory / ENTRIES, directory / _NEXT
    target = staged
    if location is not None:
        # A name is never reused, because a log that was set aside may still link to its segments.
        target = location / f"{ENTRIES}-{secrets.token_hex(8)}"
        staged.symlink_to(target)
        sync_directory_entries(directory)
    try:
        make_directory(target)
        for segment in sorted(entries.glob("*.log")):
            with segment.open("rb") as source, atomic_write(target / segment.name) as fd:
                while chunk := source.read(_CHUNK_BYTES):
                    write_all(fd, chunk)
    except OSError:
        _delete(staged)
        raise
    entries.rename(directory / _OLD)
    sync_directory_entries(directory)
    finish_move(directory)
    _log.info("log_moved", to=str(entries.resolve()))


def finish_move(directory: Path) -> None:
    """Complete or undo an interrupted move. Raises OSError, or `check_segments_present`'s error."""
    entries, staged, old = directory / ENTRIES, directory / _NEXT, directory / _OLD
    if os.path.lexists(staged):
        if os.path.lexists(entries):
            _delete(staged)
        else:
            staged.rename(entries)
        sync_directory_entries(directory)
    check_segments_present(directory)
    if os.path.lexists(old) and entries.is_dir():
        _delete(old)
        sync_directory_entries(directory)


def _delete(segments: Path) -> None:
    if segments.is_dir():
        shutil.rmtree(segments.resolve())
    segments.unlink(missing_ok=True)
