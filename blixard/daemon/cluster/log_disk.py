"""Identifies the disk that holds a node's Raft log."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from blixard.consensus.storage.raft.layout import ENTRIES

MOUNTS = Path("/proc/self/mountinfo")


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
