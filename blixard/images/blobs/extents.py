"""Finds the data extents of a sparse file. Blocking; raises OSError."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator


def data_extents(fd: int, size: int) -> Iterator[tuple[int, int]]:
    """Yield the data extents ``(start, stop)`` within the first ``size`` bytes, in order."""
    stop = 0
    while (start := next_data(fd, stop, size)) < size:
        stop = min(data_end(fd, start, size), size)
        yield start, stop


def next_data(fd: int, offset: int, size: int) -> int:
    """Return the offset of the next data at or after ``offset``, or ``size`` if there is none."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno == errno.ENXIO:  # the rest of the file is a hole
            return size
        if error.errno == errno.EINVAL:  # the file system does not report holes
            return offset
        raise


def data_end(fd: int, offset: int, size: int) -> int:
    """Return the end of the data extent at ``offset``, or ``size`` if holes are not reported."""
    try:
        return os.lseek(fd, offset, os.SEEK_HOLE)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENXIO):
            return size
        raise
