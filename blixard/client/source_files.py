"""Reads local files and block devices for an import, and detects whether they are in use.

All functions do blocking I/O.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import struct
from pathlib import Path
from typing import NamedTuple

from blixard.model.errors import BlixardError, Code, invalid

_QEMU_WRITE_BYTE = 101
"""QEMU holds a shared lock on this byte of each image that it may write (block/file-posix.c)."""
_FLOCK = struct.Struct("hhqqi4x")  # Linux's struct flock: type, whence, start, length, pid


class Slice(NamedTuple):
    """A byte range of a file or block device.

    `modified_ns` is the file's mtime, for `check_unchanged`. Only `whole_file` sets this field.
    """

    path: Path
    offset: int
    size: int
    modified_ns: int | None = None

    def read(self, at: int, count: int) -> bytes:
        """Read up to `count` bytes at offset `at` of the slice.

        :raises BlixardError: if the file is unreadable or too short.
        """
        count = min(count, self.size - at)
        try:
            with self.path.open("rb") as file:
                file.seek(self.offset + at)
                data = file.read(count)
        except OSError as error:
            raise _read_error(self.path, error) from error
        if len(data) < count:
            raise _unusable_error(f"{self.path} is truncated, or shrank while it was read")
        return data

    def check_unchanged(self) -> None:
        """Check that the file is unused and unmodified. Call this before and after reading.

        A copy of a disk that is being written would be inconsistent.

        :raises BlixardError: FAILED_PRECONDITION if the file is in use or has been written.
        """
        if self.modified_ns is None:
            return
        try:
            if _is_in_use(self.path):
                raise _unusable_error(
                    f"{self.path} is in use: shut down its VM first, or close the program that "
                    "has it mounted or open for writing"
                )
            if self.path.stat().st_mtime_ns != self.modified_ns:
                raise _unusable_error(
                    f"{self.path} was modified while it was read: shut down its VM"
                )
        except OSError as error:
            raise _read_error(self.path, error) from error


def whole_file(path: Path) -> Slice:
    """Return a slice that covers a regular file or block device, or raise INVALID_ARGUMENT."""
    try:
        status = path.stat()
        if not (stat.S_ISREG(status.st_mode) or stat.S_ISBLK(status.st_mode)):
            raise invalid("path", f"{path} is neither a regular file nor a block device")
        with path.open("rb") as file:
            return Slice(path, 0, file.seek(0, os.SEEK_END), status.st_mtime_ns)
    except OSError as error:
        raise _read_error(path, error) from error


def _is_in_use(path: Path) -> bool:
    # With O_EXCL, Linux refuses to open a block device that is mounted or otherwise claimed.
    exclusive = os.O_EXCL if path.is_block_device() else 0
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | exclusive)
    except OSError as error:
        if error.errno == errno.EBUSY:
            return True
        raise
    try:
        by_qemu = _would_block(fd, fcntl.F_WRLCK, _QEMU_WRITE_BYTE, 1)
        return by_qemu or _would_block(fd, fcntl.F_RDLCK, 0, 0)  # any other program's write lock
    finally:
        os.close(fd)


def _would_block(fd: int, kind: int, start: int, length: int) -> bool:
    """Return whether another program would block a lock of type `kind` on this byte range.

    No lock is taken.
    """
    if not hasattr(fcntl, "F_OFD_GETLK"):  # not Linux
        return False
    try:
        answer = fcntl.fcntl(
            fd, fcntl.F_OFD_GETLK, _FLOCK.pack(kind, os.SEEK_SET, start, length, 0)
        )
    except OSError:  # the file system has no locks
        return False
    return bool(_FLOCK.unpack(answer)[0] != fcntl.F_UNLCK)


def _unusable_error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message, field="path")


def _read_error(path: Path, error: OSError) -> BlixardError:
    return invalid("path", f"cannot read {path}: {error.strerror}")
