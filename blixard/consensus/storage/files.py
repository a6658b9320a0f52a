"""Provides the file operations that the log and the snapshots share.

Every system call is looked up in the ``os`` module at call time, so that tests can intercept it.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

from blixard.model.errors import BlixardError, Code

FILE_MODE = 0o600
DIRECTORY_MODE = 0o700
TEMPORARY_SUFFIX = ".tmp"

_DISK_FULL_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT})


class StorageError(Exception):
    """An I/O failure has left the disk's contents unknown. The process must exit.

    A failed fdatasync may drop the dirty pages and mark them clean, so a successful retry proves
    nothing (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
    """


def is_disk_full(error: OSError) -> bool:
    """Return whether the error means that the file system is full or a quota is exceeded."""
    return error.errno in _DISK_FULL_ERRNOS


def disk_full_error(directory: Path, error: OSError) -> BlixardError:
    """Return the UNAVAILABLE error for a full disk. A retry succeeds once space is freed."""
    return BlixardError(
        Code.UNAVAILABLE,
        f"no space left for the log in {directory} ({error.strerror}): nothing was written; "
        "free space there and try again",
        retry_after=1.0,
    )


def write_all(fd: int, data: bytes) -> None:
    """Write all of ``data`` at the file position. May raise OSError after a partial write."""
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def remove_temporaries(directory: Path) -> None:
    """Delete temporary files left by a crash. The caller must hold the directory lock."""
    for path in directory.glob("*" + TEMPORARY_SUFFIX):
        path.unlink()
