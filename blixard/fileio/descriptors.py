"""Closes file descriptors at the end of a `with` block, or after their last use."""

from __future__ import annotations

import os
import weakref
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def closing_fd(fd: int) -> Iterator[int]:
    """Yield ``fd`` and close it afterwards, as `contextlib.closing` does for an object."""
    try:
        yield fd
    finally:
        os.close(fd)


class SharedDescriptor:
    """Owns a descriptor, and closes it when the last reference to this object is gone.

    A thread that was abandoned can therefore never use a number that now belongs to another file.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        weakref.finalize(self, os.close, fd)

    def fileno(self) -> int:
        """Return the descriptor."""
        return self._fd

    def release(self) -> None:
        """Close the file now, although a traceback may keep this object for a long time.

        The number stays taken, and later reads and writes fail.
        """
        with closing_fd(os.open("/", os.O_PATH)) as placeholder:
            os.dup2(placeholder, self._fd, inheritable=False)
