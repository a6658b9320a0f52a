# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads and writes sparse files, in which blocks of zeros (holes) use no disk space.

`scripts/write-generated` copies this module into the Ansible collection.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

BLOCK_BYTES = 4096
"""The granularity of holes, which is the usual file system block size."""

_ZEROS = bytes(1 << 20)


def data_extents(fd: int, size: int, offset: int = 0) -> Iterator[tuple[int, int]]:
    """Yield the data extents ``(start, stop)`` between ``offset`` and ``size``, in order."""
    stop = offset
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
        if error.errno in (errno.EINVAL, errno.EOPNOTSUPP):  # the file system does not report holes
            return offset
        raise


def data_end(fd: int, offset: int, size: int) -> int:
    """Return the end of the data extent at ``offset``, or ``size`` if holes are not reported."""
    try:
        return os.lseek(fd, offset, os.SEEK_HOLE)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.EOPNOTSUPP, errno.ENXIO):
            return size
        raise


def data_runs(data: bytes | bytearray | memoryview) -> Iterator[tuple[int, int]]:
    """Yield the ranges ``(start, stop)`` of `data` that must be written, in order.

    Blocks are counted from the start of `data`. All-zero blocks are skipped, including a shorter
    final block.
    """
    view, start = memoryview(data), 0
    if len(view) <= len(_ZEROS) and _ZEROS.startswith(view):  # stops at the first non-zero byte
        return
    # Only a block whose first byte is zero can be all zeros. Checking the first bytes rules out
    # most data blocks without a full comparison.
    first_bytes, block = bytes(view[::BLOCK_BYTES]), -1
    while (block := first_bytes.find(0, block + 1)) >= 0:
        position = block * BLOCK_BYTES
        content = view[position : position + BLOCK_BYTES]
        if _ZEROS.startswith(content):
            if start < position:
                yield start, position
            start = position + len(content)
    if start < len(view):
        yield start, len(view)


def write_all(fd: int, data: bytes | memoryview, offset: int) -> None:
    """Write all of ``data`` at an offset.

    :raises OSError: if a write fails.
    """
    remaining = memoryview(data)
    while remaining:
        count = os.pwrite(fd, remaining, offset)
        remaining = remaining[count:]
        offset += count
