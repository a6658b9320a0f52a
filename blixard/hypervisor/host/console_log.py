"""Reads a rotated serial console log as a single byte stream. All functions are blocking.

To rotate, virtlogd or logrotate renames ``console.log`` to ``console.log.0``, ``console.log.0`` to
``console.log.1`` and so on, removes the oldest file and starts a new file. If logrotate copies and
truncates instead, output that was unread at that moment is skipped.
"""

from __future__ import annotations

import os
import re
import threading
from io import FileIO
from pathlib import Path

CHUNK_BYTES = 64 * 1024


class LogReader:
    """Reads a growing log incrementally, across rotations. Call `close` when done.

    The files of a rotated log are identified by inode, because their names change. A file stays
    open until its end is reached, so that its inode cannot be reused meanwhile. The file is then
    closed, so that a caller who watches the log's directory notices if the directory is removed.
    inotify does not report that removal while a file in the directory is open.

    :param offset: the byte offset at which to start, in the file with the inode number `inode`.
    :param inode: the file in which to start, or 0 for the newest file.

    In two cases, reading starts at the beginning of the oldest file: if `offset` and `inode` are
    both 0, and if rotation has removed the file `inode`.
    """

    def __init__(self, log: Path, offset: int = 0, inode: int = 0) -> None:
        self._log = log
        self._offset = offset
        self._inode = inode
        self._file: FileIO | None = None
        self._lock = threading.Lock()  # the thread of a cancelled call may still be reading

    def read(self) -> bytes:
        """Return up to 64 KiB; empty at the end of the log or if there is no log."""
        with self._lock:
            if self._file is None:
                self._file = self._open_first()
            while self._file is not None:
                if data := _read_chunk(self._file):
                    return data
                inode = os.fstat(self._file.fileno()).st_ino
                newer = self._open_next(inode)
                if newer is None:
                    still_exists = inode in log_files(self._log)
                    self._offset, self._inode = (
                        (self._file.tell(), inode) if still_exists else (0, 0)
                    )
                    self._close_file()
                    return b""
                # Output may have arrived between the read above and the rotation. The rotated file
                # cannot grow any more, so read it once more before moving on.
                rest = _read_chunk(self._file)
                if rest:
                    newer.close()
                    return rest
                self._file.close()
                self._file = newer
            return b""

    @property
    def offset(self) -> int:
        """The offset in the current file at which `read` last reached the end of the log."""
        return self._offset

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._lock:
            self._close_file()

    def _close_file(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open_first(self) -> FileIO | None:
        while files := log_files(self._log):
            inode = self._inode if self._inode in files else next(iter(files))
            if not self._inode and self._offset:
                inode = next(reversed(files))
            if (file := _open_if_same_inode(files[inode], inode)) is not None:
                if inode == self._inode or not self._inode:
                    size = os.fstat(file.fileno()).st_size
                    file.seek(self._offset if self._offset <= size else 0)
                return file
        return None

    def _open_next(self, inode: int) -> FileIO | None:
        """Open the file that follows the file with the given inode, if there is any."""
        while files := log_files(self._log):
            inodes = list(files)
            next_index = inodes.index(inode) + 1 if inode in files else 0
            if next_index == len(inodes):
                return None
            if (
                file := _open_if_same_inode(files[inodes[next_index]], inodes[next_index])
            ) is not None:
                return file
        return None


def log_files(log: Path) -> dict[int, Path]:
    """Return the log's files by inode, oldest first."""
    pattern = re.compile(re.escape(log.name) + r"\.([0-9]{1,4})")
    try:
        matches = [pattern.fullmatch(path.name) for path in log.parent.iterdir()]
    except (FileNotFoundError, NotADirectoryError):
        return {}
    oldest = max((int(match[1]) for match in matches if match is not None), default=-1)
    files: dict[int, Path] = {}
    # Scan from the newest name to the oldest, which is the direction in which rotation moves files.
    # A file that is renamed during the scan is then seen twice instead of being missed.
    for path in (log, *(log.with_name(f"{log.name}.{n}") for n in range(oldest + 2))):
        try:
            inode = path.stat().st_ino
        except FileNotFoundError:
            continue
        files.pop(inode, None)
        files[inode] = path
    return dict(reversed(files.items()))


def tail_start(log: Path, tail_bytes: int) -> tuple[int, int]:
    """Return the offset and inode at which the last `tail_bytes` bytes of the log begin.

    If `tail_bytes` is 0, return the start of the entire log.
    """
    remaining = tail_bytes
    for inode, path in reversed(log_files(log).items()) if tail_bytes else ():
        try:
            size = path.stat().st_size
        except FileNotFoundError:
            break  # the oldest file was removed meanwhile
        if size >= remaining:
            return size - remaining, inode
        remaining -= size
    return 0, 0


def newest_start(log: Path, first_byte: int) -> tuple[int, int]:
    """Return the offset and inode of a byte in the newest file. `first_byte` counts from 1."""
    return first_byte - 1, next(reversed(log_files(log)), 0)


def _open_if_same_inode(path: Path, inode: int) -> FileIO | None:
    """Open a file. Return None if the path no longer refers to that inode."""
    try:
        file = FileIO(path)
    except FileNotFoundError:
        return None
    if os.fstat(file.fileno()).st_ino == inode:
        return file
    file.close()
    return None


def _read_chunk(file: FileIO) -> bytes:
    if os.fstat(file.fileno()).st_size < file.tell():
        file.seek(0)  # the file was truncated
    return file.read(CHUNK_BYTES) or b""
