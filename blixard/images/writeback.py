"""Has the kernel begin to write what a file got, so that little is left for its fsync."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

TOGETHER_BYTES = 8 << 20
"""After so much the disk begins to write it: else all would wait for the end."""

_libc = ctypes.CDLL(None, use_errno=True)
_START = 2  # SYNC_FILE_RANGE_WRITE in <fcntl.h>


def start_writeback(fd: int) -> None:
    """Begin to write all that is not on the disk yet; see sync_file_range(2).

    It promises nothing: what goes wrong, the next fsync tells.
    """
    _libc.sync_file_range(fd, ctypes.c_int64(0), ctypes.c_int64(0), _START)


class Writeback:
    """Keeps the disk writing behind those who fill a file, in a thread of its own.

    :param fd: stays the caller's, and open until `close`.
    :param done_with: says how many bytes at its beginning nobody will read soon. They leave the
        page cache once they are on the disk: they would push out what is of use, and memory that
        was just used is cheaper to fill than fresh one.
    """

    def __init__(self, fd: int, done_with: Callable[[], int] = lambda: 0) -> None:
        self._fd = fd
        self._done_with = done_with
        self._waiting_bytes = 0
        self._last: Future[None] | None = None
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="writeback")

    def wrote(self, count: int) -> None:
        """So many bytes more are in the file. Never blocks."""
        self._waiting_bytes += count  # of two threads at a time one may not count: no matter
        if self._waiting_bytes >= TOGETHER_BYTES and (self._last is None or self._last.done()):
            self._waiting_bytes = 0
            self._last = self._thread.submit(self._write)

    def close(self) -> None:
        """End the thread."""
        self._thread.shutdown(wait=True, cancel_futures=True)

    def _write(self) -> None:
        start_writeback(self._fd)
        if length := self._done_with():
            os.posix_fadvise(self._fd, 0, length, os.POSIX_FADV_DONTNEED)
