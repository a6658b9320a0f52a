"""Records where a boot began in the serial log, in a way that survives rotation. Blocking.

An offset alone is meaningless once rotation has renamed the log. At each boot, the current log file
therefore gets a hard link named ``console.log-boot-OFFSET``, which is kept until the next boot.
Readers find the right log file by comparing inodes with that link. The link also keeps the inode
number from being reused.
"""

from __future__ import annotations

import os
from pathlib import Path


def mark_boot(log: Path) -> int:
    """Mark the start of a boot. Return the log's length in bytes, or 0 without a log."""
    for old in log.parent.glob(f"{log.name}-boot-*"):
        old.unlink(missing_ok=True)
    try:
        size = log.stat().st_size
        os.link(log, _marker_path(log, size))
    except FileNotFoundError:
        return 0  # first boot, or the log was removed: the entire log belongs to this boot
    return size


def boot_inode(log: Path, offset: int) -> int:
    """Return the inode of the log in which a boot began at `offset`; 0 if unknown."""
    try:
        return _marker_path(log, offset).stat().st_ino
    except FileNotFoundError:
        return 0


def result_path(log: Path, snapshot: str = "") -> Path:
    """Return the file with cloud-init's result for the current boot, or for a snapshot."""
    return log.with_name(f"{log.name}-result{snapshot and f'-{snapshot}'}.json")


def _marker_path(log: Path, offset: int) -> Path:
    return log.with_name(f"{log.name}-boot-{offset}")
