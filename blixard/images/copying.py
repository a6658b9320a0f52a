"""Reading a file that may have holes into an importer, a slice at a time."""

from __future__ import annotations

import os
import stat

from blixard.images.extents import data_end, next_data
from blixard.images.formats import HEADER_BYTES, MAX_VIRTUAL_SIZE_BYTES, probe
from blixard.images.forms import STORED
from blixard.images.importing import BUFFER_BYTES, Importer
from blixard.images.preparing import form_of
from blixard.model.errors import BlixardError, Code, invalid

SLICE_BYTES = 32 * BUFFER_BYTES
"""What one `FileCopy.step` takes in: long enough to hide the hop between threads, short enough
for a prompt cancellation."""


def precheck(
    fd: int,
    declared_format: str,
    *,
    max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
    any_form: bool = False,
) -> int:
    """What a copy of the file will take on disk, going by the source's own allocation, in bytes.

    :param any_form: it may be in a form that is not stored as it is.
    :raises BlixardError: INVALID_ARGUMENT when it is not a regular file, or `probe` refuses it:
        known before the first of many gigabytes is copied.
    :raises OSError: when it cannot be read.
    """
    facts = os.fstat(fd)
    if not stat.S_ISREG(facts.st_mode):
        raise invalid("source", "the image source is not a regular file")
    if not any_form or form_of(fd, declared_format) in STORED:
        probe(
            os.pread(fd, HEADER_BYTES, 0),
            facts.st_size,
            declared=declared_format,
            max_virtual_size_bytes=max_virtual_size_bytes,
        )
    return min(facts.st_size, facts.st_blocks * 512)


class FileCopy:
    """Copies an open regular file into an importer. Blocking, but for a slice at a time.

    Holes of the source are found with SEEK_HOLE and hashed without reading the disk. The file's
    position moves; the descriptor stays the caller's.
    """

    def __init__(self, fd: int, importer: Importer) -> None:
        self._fd = fd
        self._importer = importer
        self._before = os.fstat(fd)
        self._data_end = 0  # bytes before this offset and after the current one are no hole
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_SEQUENTIAL)

    @property
    def size(self) -> int:
        """The source's length in bytes when the copy began."""
        return self._before.st_size

    @property
    def done(self) -> bool:
        """Whether every byte has been taken in."""
        return self._importer.size >= self.size

    def step(self) -> None:
        """Take in up to `SLICE_BYTES` more.

        :raises BlixardError: FAILED_PRECONDITION when the source became shorter.
        :raises OSError: from the source or the destination.
        """
        stop = min(self._importer.size + SLICE_BYTES, self.size)
        while (offset := self._importer.size) < stop:
            if offset >= self._data_end:
                data = min(next_data(self._fd, offset, self.size), stop)
                if data > offset:
                    self._importer.feed_zeros(data - offset)
                    continue
                self._data_end = data_end(self._fd, offset, self.size)
            view = self._importer.get_buffer()[: min(stop, self._data_end) - offset]
            count = os.preadv(self._fd, [view], offset)
            if not count:
                raise _changed(self._before, os.fstat(self._fd))
            self._importer.buffer_filled(count)

    def check_unchanged(self) -> None:
        """As the function, since the copy began."""
        check_unchanged(self._fd, self._before)


def check_unchanged(fd: int, before: os.stat_result) -> None:
    """Compare a source's length and modification time with those before it was read.

    :raises BlixardError: FAILED_PRECONDITION, field ``source``.
    """
    after = os.fstat(fd)
    if (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
        raise _changed(before, after)


def _changed(before: os.stat_result, after: os.stat_result) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "the image source changed while it was read "
        f"({before.st_size} bytes at the start, {after.st_size} now); import it again "
        "when nothing writes to it",
        field="source",
    )
