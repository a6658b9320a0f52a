"""Starts writeback while a file is being written, so that the final fsync is short."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

BATCH_BYTES = 8 << 20
"""Writeback is started each time this many bytes have been written."""

_libc = ctypes.CDLL(None, use_errno=True)
_SYNC_FILE_RANGE_WRITE = 2  # SYNC_FILE_RANGE_WRITE in <fcntl.h>


def start_writeback(fd: int) -> None:
    """Start writing the file's dirty pages to the disk; see sync_file_range(2).

    This gives no durability guarantee. The next fsync reports any errors.
    """
    _libc.sync_file_range(fd, ctypes.c_int64(0), ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


class Writeback:
    """Starts writeback in a background thread while other threads write a file.

    :param fd: remains owned by the caller, and must stay open until `close`.
    :param evictable_bytes: returns how many bytes at the start of the file will not be read soon.
        Once these bytes are on disk, their pages are dropped from the page cache, so that the file
        does not evict more useful data. Dropping the pages also speeds up later writes, because the
        kernel fills recently freed pages faster than pages that have long been unused.
    """

    def __init__(self, fd: int, evictable_bytes: Callable[[], int] = lambda: 0) -> None:
        self._fd = fd
        self._evictable_bytes = evictable_bytes
        self._pending_bytes = 0
        self._last_job: Future[None] | None = None
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="writeback")

    def record_write(self, count: int) -> None:
        """Record that `count` more bytes were written. Never blocks."""
        self._pending_bytes += count  # an update lost to a concurrent call is harmless
        if self._pending_bytes >= BATCH_BYTES and (self._last_job is None or self._last_job.done()):
            self._pending_bytes = 0
            self._last_job = self._thread.submit(self._write)

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown(wait=True, cancel_futures=True)

    def _write(self) -> None:
        start_writeback(self._fd)
        if length := self._evictable_bytes():
            os.posix_fadvise(self._fd, 0, length, os.POSIX_FADV_DONTNEED)
