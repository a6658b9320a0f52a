"""Reads a stored image as a sequence of zero runs and data, so that holes need not be sent."""

from __future__ import annotations

import os

import msgspec

DATA_BYTES = 256 * 1024
"""The maximum data per extent, well below the usual message size limit of every transport."""

SCAN_BYTES = 64 << 20
_ZEROS = bytes(DATA_BYTES)


class Extent(msgspec.Struct, frozen=True, kw_only=True):
    """A run of ``zeros`` zero bytes, followed by ``data``."""

    zeros: int
    data: bytes


class ExtentReader:
    """Reads an open file from its start. Blocking. The descriptor remains owned by the caller."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._offset = 0
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_SEQUENTIAL)

    def next(self) -> Extent | None:
        """Return the next extent, or None at the end. A long zero run spans several extents.

        :raises OSError: on a disk error.
        """
        zeros = 0
        while zeros < SCAN_BYTES:
            data = os.pread(self._fd, DATA_BYTES, self._offset)
            self._offset += len(data)
            if not data:
                return Extent(zeros=zeros, data=b"") if zeros else None
            if data != _ZEROS[: len(data)]:
                return Extent(zeros=zeros, data=data)
            zeros += len(data)
        return Extent(zeros=zeros, data=b"")
