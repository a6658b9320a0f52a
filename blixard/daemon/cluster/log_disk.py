"""Puts a node's Raft log on the configured disk, and identifies that disk."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.layout import ENTRIES, translate_directory_errors
from blixard.consensus.storage.raft.relocation import finish_move, move_segments, segment_location
from blixard.model.errors import BlixardError, Code

MOUNTS = Path("/proc/self/mountinfo")
_VOLATILE_FILE_SYSTEMS = frozenset({"tmpfs", "ramfs", "devtmpfs"})


class LogDisk(NamedTuple):
    """The directory of the log's segments, and the source of its mount, such as ``/dev/sda2``."""

    directory: str = ""
    device: str = ""

    def describe(self) -> str:
        """Return the text for messages."""
        return f"{self.directory} on {self.device}" if self.device else self.directory


class Mount(NamedTuple):
    """A line of the mount table."""

    point: Path
    file_system: str
    source: str


def place_log(raft_directory: Path, log_dir: Path | None) -> None:
    """Move the log's segments if they are not where ``consensus.log_dir`` says. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the old or the new disk cannot be used.
    """
    with translate_directory_errors(raft_directory):
        lock = DirectoryLock.acquire(raft_directory)
        try:
            finish_move(raft_directory)
            # Damaged logs are left for `RaftStore.open` to report.
            if segment_location(raft_directory) != log_dir and (raft_directory / ENTRIES).is_dir():
                _move_log(raft_directory, log_dir)
        finally:
            lock.release()


def _move_log(raft_directory: Path, log_dir: Path | None) -> None:
    reason = "" if log_dir is None else unusable_reason(log_dir, raft_directory)
    if not reason:
        try:
            return move_segments(raft_directory, log_dir)
        except OSError as error:
            reason = f"{error}. Correct that"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"failed to move the Raft log to {log_dir or raft_directory}: {reason}, or change "
        "consensus.log_dir back. The log is intact",
    )


def unusable_reason(log_dir: Path, raft_directory: Path) -> str:
    """Return why the log must not move to `log_dir` and what to do, or ''. Blocking."""
    if not log_dir.is_dir():
        return "the directory does not exist. Mount the disk and create the directory"
    if log_dir.stat().st_dev == raft_directory.stat().st_dev:
        return f"the directory is on the same file system as {raft_directory}. Mount the disk"
    if (mount := mount_of(log_dir.resolve())) and mount.file_system in _VOLATILE_FILE_SYSTEMS:
        return f"a reboot would erase the log on {mount.file_system}. Mount a disk there"
    return ""


def locate_log(raft_directory: Path) -> LogDisk:
    """Return where the log is stored. Blocking."""
    directory = (raft_directory / ENTRIES).resolve()
    mount = mount_of(directory)
    return LogDisk(str(directory), mount.source if mount else "")


def mount_of(directory: Path) -> Mount | None:
    """Return the mount that holds a resolved path, or None if /proc is unavailable. Blocking."""
    try:
        lines = os.fsdecode(MOUNTS.read_bytes()).splitlines()
    except OSError:
        return None
    found = None
    for line in lines:
        before, _, after = line.partition(" - ")
        file_system, source = after.split(" ")[:2]
        point = Path(before.split(" ")[4].replace(r"\040", " "))
        # Of several mounts on one directory, the last is visible.
        if directory.is_relative_to(point) and (not found or point.is_relative_to(found.point)):
            found = Mount(point, file_system, source)
    return found
