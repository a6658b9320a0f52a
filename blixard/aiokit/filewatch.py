"""Watches the files in one directory for changes, using inotify(7) on the event loop."""

from __future__ import annotations

import asyncio
import ctypes
import ctypes.util
import os
import struct
from pathlib import Path
from typing import Self

_IN_MODIFY = 0x2
_IN_MOVED_TO = 0x80
_IN_CREATE = 0x100
_IN_DELETE_SELF = 0x400
_IN_MOVE_SELF = 0x800
_IN_IGNORED = 0x8000
_WATCH_MASK = _IN_MODIFY | _IN_MOVED_TO | _IN_CREATE | _IN_DELETE_SELF | _IN_MOVE_SELF
_EVENT_HEADER = struct.Struct("iIII")
_BUFFER_BYTES = 64 * 1024

_libc = ctypes.CDLL(None, use_errno=True)


class FileWatch:
    """Reports when a file in a directory is created or written.

    The watch ends when the directory is deleted or moved.

    Level-triggered: all changes between two calls of `changed` count as one. Supports one consumer.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._fd = -1
        self._wake = asyncio.Event()
        self._directory_gone = False

    async def __aenter__(self) -> Self:
        """Start watching.

        :raises OSError: if the directory does not exist.
        """
        self._fd = _check_result(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), self._directory)
        try:
            path = os.fsencode(self._directory)
            _check_result(_libc.inotify_add_watch(self._fd, path, _WATCH_MASK), self._directory)
            asyncio.get_running_loop().add_reader(self._fd, self._on_readable)
        except BaseException:
            os.close(self._fd)
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        asyncio.get_running_loop().remove_reader(self._fd)
        os.close(self._fd)

    async def changed(self) -> bool:
        """Wait for the next change. Return False if the directory was deleted or moved."""
        await self._wake.wait()
        self._wake.clear()
        if self._directory_gone:
            self._wake.set()
        return not self._directory_gone

    def wake(self) -> None:
        """Wake the consumer as if a file had changed."""
        self._wake.set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> None:
        if not await self.changed():
            raise StopAsyncIteration

    def _on_readable(self) -> None:
        data = os.read(self._fd, _BUFFER_BYTES)
        position = 0
        while position < len(data):
            _, mask, _, name_bytes = _EVENT_HEADER.unpack_from(data, position)
            position += _EVENT_HEADER.size + name_bytes
            self._directory_gone |= bool(mask & (_IN_DELETE_SELF | _IN_MOVE_SELF | _IN_IGNORED))
        self._wake.set()


def _check_result(result: int, path: Path) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(path))
    return result
