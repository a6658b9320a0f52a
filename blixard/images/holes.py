"""Writing a file so that its blocks of zeros take no room."""

from __future__ import annotations

import os
from collections.abc import Iterator

BLOCK_BYTES = 4096
"""Zero runs become holes in whole blocks of this size, the usual one of file systems."""

_ZEROS = bytes(1 << 20)


def data_runs(data: bytes | bytearray | memoryview) -> Iterator[tuple[int, int]]:
    """The runs ``(start, stop)`` of some bytes that must be written, in order.

    Blocks are counted from their start; a block of zeros belongs to no run, nor does a last,
    shorter one.
    """
    view, start = memoryview(data), 0
    if len(view) <= len(_ZEROS) and _ZEROS.startswith(view):  # ends at the first other byte
        return
    # Few blocks that are not zeros begin with one: the others need not be looked at.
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
