"""Copies a possibly sparse file into an `ImageWriter`, one slice at a time."""

from __future__ import annotations

import os
import stat

from blixard.fileio.sparse import data_end, next_data
from blixard.images.formats.containers import STORED
from blixard.images.formats.detect import HEADER_BYTES, MAX_VIRTUAL_SIZE_BYTES, probe
from blixard.images.importing.prepare import detect_source_format
from blixard.images.importing.writer import BUFFER_BYTES, ImageWriter
from blixard.model.errors import BlixardError, Code, invalid

SLICE_BYTES = 32 * BUFFER_BYTES
"""Bytes per `FileCopy.step`: enough to amortize the thread switch, yet quick to cancel."""


def precheck(
    fd: int,
    declared_format: str,
    *,
    max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
    any_format: bool = False,
) -> int:
    """Validate a source file, and return an estimate of the disk space that a copy needs.

    The estimate is based on the file's allocated size.

    :param any_format: also accept formats that have to be unpacked or converted.
    :raises BlixardError: INVALID_ARGUMENT if the source is not a regular file or `probe` rejects
        it. Checking first avoids copying gigabytes in vain.
    :raises OSError: if the file cannot be read.
    """
    file_stat = os.fstat(fd)
    if not stat.S_ISREG(file_stat.st_mode):
        raise invalid("source", "the image source is not a regular file")
    if not any_format or detect_source_format(fd, declared_format) in STORED:
        probe(
            os.pread(fd, HEADER_BYTES, 0),
            file_stat.st_size,
            declared=declared_format,
            max_virtual_size_bytes=max_virtual_size_bytes,
        )
    return min(file_stat.st_size, file_stat.st_blocks * 512)


class FileCopy:
    """Copies an open regular file into an `ImageWriter`. Each blocking `step` copies one slice.

    Holes in the source are found with SEEK_HOLE and hashed without reading the disk. The file
    position changes. The descriptor remains owned by the caller.
    """

    def __init__(self, fd: int, writer: ImageWriter) -> None:
        self._fd = fd
        self._writer = writer
        self._initial_stat = os.fstat(fd)
        self._data_end = 0  # the end of the current data extent
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_SEQUENTIAL)

    @property
    def size(self) -> int:
        """The source's length in bytes when the copy began."""
        return self._initial_stat.st_size

    @property
    def is_done(self) -> bool:
        """Whether every byte has been copied."""
        return self._writer.size >= self.size

    def step(self) -> None:
        """Copy up to `SLICE_BYTES` more bytes.

        :raises BlixardError: FAILED_PRECONDITION if the source has shrunk.
        :raises OSError: from the source or the destination.
        """
        stop = min(self._writer.size + SLICE_BYTES, self.size)
        while (offset := self._writer.size) < stop:
            if offset >= self._data_end:
                data = min(next_data(self._fd, offset, self.size), stop)
                if data > offset:
                    self._writer.feed_zeros(data - offset)
                    continue
                self._data_end = data_end(self._fd, offset, self.size)
            view = self._writer.get_buffer()[: min(stop, self._data_end) - offset]
            count = os.preadv(self._fd, [view], offset)
            if not count:
                raise _source_changed_error(self._initial_stat, os.fstat(self._fd))
            self._writer.buffer_filled(count)

    def check_unchanged(self) -> None:
        """Raise BlixardError if the source has changed since the copy began."""
        check_unchanged(self._fd, self._initial_stat)


def check_unchanged(fd: int, before: os.stat_result) -> None:
    """Check that a source still has the length and modification time recorded in `before`.

    :raises BlixardError: FAILED_PRECONDITION, field ``source``.
    """
    after = os.fstat(fd)
    if (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
        raise _source_changed_error(before, after)


def _source_changed_error(before: os.stat_result, after: os.stat_result) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the image source changed while it was being read ({before.st_size} bytes at the start, "
        f"{after.st_size} now); import it again when nothing is writing to it",
        field="source",
    )
