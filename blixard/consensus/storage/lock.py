"""Restricts a data directory to one process with an advisory lock."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

from blixard.consensus.storage.files import FILE_MODE, is_disk_full
from blixard.model.errors import BlixardError, Code

LOCK_NAME = "lock"


class DirectoryLock:
    """An ``flock`` on a file in the directory. The kernel releases it when the process exits."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    @classmethod
    def acquire(cls, directory: Path) -> DirectoryLock:
        """Lock ``directory``, which must exist.

        Raises FAILED_PRECONDITION if it is already locked, by this or another process.
        """
        fd = os.open(directory / LOCK_NAME, os.O_RDWR | os.O_CREAT, FILE_MODE)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _write_pid(fd)
        except BlockingIOError as error:
            pid = os.pread(fd, 32, 0).decode("ascii", "replace").strip()
            os.close(fd)
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{directory} is in use by another "
                f"process{f' (pid {pid})' if pid.isdigit() else ''}: stop that process first",
            ) from error
        except BaseException:
            os.close(fd)
            raise
        return cls(fd)

    def release(self) -> None:
        """Release the lock.

        The lock file is kept. If it were deleted, one process could lock the old file, which it had
        already opened, while another process creates and locks a new file with the same name.
        """
        os.close(self._fd)


def _write_pid(fd: int) -> None:
    """Write this process's PID to the lock file, so that a competing process can report it."""
    os.ftruncate(fd, 0)
    try:
        os.write(fd, f"{os.getpid()}\n".encode())
    except OSError as error:
        # A full disk must not prevent the daemon from starting. The lock works without the PID.
        if not is_disk_full(error):
            raise
