"""Helps to write sparse files, in which blocks of zeros use no disk space."""

from __future__ import annotations

import os
from collections.abc import Iterator

BLOCK_BYTES = 4096
"""The granularity of holes, which is the usual file system block size."""

_ZEROS = bytes(1 << 20)


def data_runs(data: bytes | bytearray | memoryview) -> Iterator[tuple[int, int]]:
    """Yield the ranges ``(start, stop)`` of `data` that must be written, in order.

    Blocks are counted from the start of `data`. All-zero blocks are skipped, including a shorter
    final block.
    """
    view, start = memoryview(data), 0
    if len(view) <= len(_ZEROS) and _ZEROS.startswith(view):  # stops at the first non-zero byte
        return
    # Few data blocks begin with a zero byte, so only blocks that do are compared in full.
    firsts, block = bytes(view[::BLOCK_BYTES]), -1
    while (block := firsts.find(0, block + 1)) >= 0:
        position = block * BLOCK_BYTES
        content = view[position : position + BLOCK_BYTES]
        if _ZEROS.startswith(content):
            if start < position:
                yield start, position
            start = position + len(content)
    if start < len(view):
        yield start, len(view)


def write_all(fd: int, data: memoryview, offset: int) -> None:
    """Write all of ``data`` at an offset. :raises OSError:"""
    while data:
        count = os.pwrite(fd, data, offset)
        data = data[count:]
        offset += count
