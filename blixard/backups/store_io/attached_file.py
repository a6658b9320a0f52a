"""A local file, as the IO process reads and writes it.

Methods block. They raise `NbdError` instead of OSError, which would be attributed to the store.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import threading
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager

from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError
from blixard.fileio.sparse import write_all

Block = tuple[int, bytes]

_WRITEBACK_BYTES = 32 << 20


class AttachedFile:
    """The IO process's end of a `LentFile`.

    :param is_revoked: returns whether the daemon has ended the loan; None if no guest will
        write to the file, so that a late write is harmless.
    """

    def __init__(
        self,
        descriptor: SharedDescriptor,
        mapping: Sequence[tuple[int, int, int]],
        is_revoked: Callable[[], bool] | None = None,
    ) -> None:
        self._descriptor, self._is_revoked = descriptor, is_revoked
        self._mapping = [(-1, 0, 0), *mapping]
        self._starts = [start for start, _, _ in self._mapping]
        self._write_lock, self._dirty_bytes = threading.Lock(), 0
        self.sha256 = hashlib.sha256()

    def read(self, ranges: Sequence[tuple[int, int]]) -> list[bytes]:
        """Return the data of each (offset, length) range of a raw file."""
        with _disk_errors():
            runs = [os.pread(self._descriptor.fileno(), length, at) for at, length in ranges]
        if sum(map(len, runs)) < sum(length for _, length in ranges):
            raise NbdError(errno.EIO)
        return runs

    def write_blocks(self, blocks: Iterable[Block]) -> list[Block]:
        """Write sorted blocks, and return the blocks that have no place in the file."""
        placed, unplaced, fd = [], [], self._descriptor.fileno()
        for offset, data in blocks:
            start, length, position = self._mapping[bisect_right(self._starts, offset) - 1]
            if offset + len(data) <= start + length:
                placed.append((position + offset - start, data))
            else:
                unplaced.append((offset, data))
        with _disk_errors():
            with self._holding_loan():
                for position, parts in join_runs(placed).items():
                    self._dirty_bytes += write_parts(fd, parts, position)
                is_writeback_due, self._dirty_bytes = divmod(self._dirty_bytes, _WRITEBACK_BYTES)
            if is_writeback_due:
                # This starts the writeback, and drops the pages that are already on the disk.
                os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
        return unplaced

    @contextmanager
    def _holding_loan(self) -> Iterator[None]:
        if self._is_revoked is None:
            yield
            return
        with self._write_lock:  # All threads share the lock on the file.
            fcntl.flock(self._descriptor, fcntl.LOCK_SH)
            try:
                if self._is_revoked():
                    raise NbdError(errno.ECONNRESET)
                yield
            finally:
                fcntl.flock(self._descriptor, fcntl.LOCK_UN)


def join_runs(blocks: Iterable[Block]) -> dict[int, list[bytes]]:
    """Group consecutive blocks by the offset of the first block."""
    runs: dict[int, list[bytes]] = {}
    start = end = -1
    for offset, data in blocks:
        start, end = start if offset == end else offset, offset + len(data)
        runs.setdefault(start, []).append(data)
    return runs


def write_parts(fd: int, parts: Sequence[bytes], offset: int) -> int:
    """Write up to 1024 consecutive parts, and return their length. Raises OSError."""
    length, written = sum(map(len, parts)), os.pwritev(fd, parts, offset)
    if written < length:
        write_all(fd, b"".join(parts)[written:], offset + written)
    return length


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise NbdError(error.errno or errno.EIO) from error
