"""Holds and finds file locks in a shared pool. Calls block, and may raise OSError.

A child process opens the files. If the daemon held a file on a hung mount, the daemon could not
exit, and each process that it starts would hang while closing the inherited descriptor.
"""

from __future__ import annotations

import errno
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from threading import Thread

from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.host import lock_process

QEMU_READ_LOCK = 100
"""The byte of an image that QEMU locks while it uses the image, even if only for reading."""
QEMU_WRITE_LOCK = 101
"""The byte of an image that QEMU locks while it may write to the image (block/file-posix.c)."""
UNSUPPORTED_ERRORS = frozenset({errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL})
"""The errno values with which a file system refuses locks altogether."""


class ReadLock:
    """A read lock on one byte of a file, which is created if necessary."""

    def __init__(self, path: Path, offset: int) -> None:
        self._process = _start("hold", offset, [path])
        try:
            _read_answer(self._process)
        except OSError:
            self.release()
            raise

    @property
    def is_held(self) -> bool:
        """Whether the process that holds the lock is still running. Does not block."""
        return self._process.poll() is None

    def release(self) -> None:
        """Release the lock in the background, because unlocking waits for the file server."""
        Thread(target=self._process.communicate, name="pool lock", daemon=True).start()


def is_locked(paths: Iterable[Path], offset: int) -> bool:
    """Return whether this host can see a lock on the byte at `offset` in one of the files.

    If the holder's NFS lease has run out, this query makes a Linux server revoke *all* locks of the
    holder's host. Query only the locks of a host that is healthy or fenced.
    """
    with _start("find", offset, paths) as process:
        try:
            return _read_answer(process)
        except OSError as error:
            if error.errno not in UNSUPPORTED_ERRORS:
                raise
            return False


def is_locked_locally(path: Path, offset: int) -> bool:
    """Like `is_locked`, but without a child process. Only for a file in the data directory."""
    with closing_fd(os.open(path, os.O_RDONLY)) as descriptor:
        try:
            return lock_process.has_lock(descriptor, offset)
        except OSError as error:
            if error.errno not in UNSUPPORTED_ERRORS:
                raise
            return False


def _start(command: str, offset: int, paths: Iterable[Path]) -> subprocess.Popen[bytes]:
    program = (sys.executable, "-I", "-S", lock_process.__file__)
    return subprocess.Popen(
        (*program, command, str(offset), *paths),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )


def _read_answer(process: subprocess.Popen[bytes]) -> bool:
    assert process.stdout is not None
    answer = int(process.stdout.readline() or -errno.EINTR)
    if answer < 0:
        raise OSError(-answer, os.strerror(-answer))
    return bool(answer)
