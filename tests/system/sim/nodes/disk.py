"""An in-memory disk with a page cache.

The cache survives the end of a process. The contents after a power loss are determined by
`tests.support.storage.power_loss`, which the store's own tests also use.
"""

from __future__ import annotations

import errno
import os
from random import Random

from tests.support.storage.power_loss import CrashPoint, DirectoryChange, File, Truncate, Write


class Interrupted(BaseException):
    """The process ended in the middle of a system call."""


class Inode:
    """A file's cached content, its durable content, and the pending changes between them."""

    __slots__ = ("cached", "durable", "pending")

    def __init__(self, content: bytes = b"") -> None:
        self.cached, self.durable = bytearray(content), bytearray(content)
        self.pending: list[Write | Truncate] = []

    def sync(self) -> None:
        """Make all pending changes durable."""
        for change in self.pending:
            _change(self.durable, change)
        self.pending.clear()

    def drop_cache(self) -> None:
        """Drop cached data that is neither durable nor pending, as after a failed sync."""
        self.cached = bytearray(self.durable)
        for change in self.pending:
            _change(self.cached, change)


class Disk:
    """The files of one node by path. The root directory is "".

    ``free_bytes`` is the remaining space, or None for no limit. ``fails`` makes the next sync fail
    and lose its data. ``calls_left`` is the number of system calls until the process ends.
    """

    def __init__(self) -> None:
        self.names: dict[str, Inode] = {}
        self.directories = {""}
        self.free_bytes: int | None = None
        self.fails = False
        self.calls_left: int | None = None
        self._durable_names: dict[str, Inode] = {}
        self._pending_names: list[tuple[str, Inode | None, str | None]] = []

    def step(self) -> None:
        """Count a system call, and raise Interrupted if the process ends here."""
        if self.calls_left is not None:
            if not self.calls_left:
                raise Interrupted
            self.calls_left -= 1

    def rename(self, path: str, inode: Inode | None, old_path: str | None = None) -> None:
        """Link ``path`` to a file, or unlink it if ``inode`` is None."""
        self.step()
        change = (path, inode, old_path)
        _rename(self.names, change)
        self._pending_names.append(change)

    def write(self, inode: Inode, offset: int, data: bytes) -> int:
        """Write as much as fits and return the length. Raise OSError if nothing fits."""
        self.step()
        grows = offset + len(data) - len(inode.cached)
        if self.free_bytes is not None and grows > 0:
            if grows > self.free_bytes:
                data = data[: len(data) - grows + self.free_bytes]
                grows = self.free_bytes
                if not data:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self.free_bytes -= grows
        self._record(inode, Write(offset, data))
        return len(data)

    def truncate(self, inode: Inode, size: int) -> None:
        """Shorten a file, or extend it with zeros."""
        self.step()
        self._record(inode, Truncate(size))

    def sync(self, inode: Inode) -> None:
        """Make a file's content durable."""
        self.step()
        if self.fails:
            self.fails = False
            inode.pending.clear()
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        inode.sync()

    def sync_names(self, directory: str) -> None:
        """Make the names in a directory durable."""
        self.step()
        later = []
        for change in self._pending_names:
            if change[0].rpartition("/")[0] == directory:
                _rename(self._durable_names, change)
            else:
                later.append(change)
        self._pending_names = later

    def lose_power(self, random: Random) -> None:
        """Keep the synced data, and a random part of the unsynced data."""
        changed = [inode for _, inode, _ in self._pending_names if inode is not None]
        numbers = {
            inode: number
            for number, inode in enumerate(
                dict.fromkeys([*self._durable_names.values(), *changed]), start=1
            )
        }
        crash_point = CrashPoint(
            step="",
            acknowledged=0,
            names={path: numbers[inode] for path, inode in self._durable_names.items()},
            pending_names=tuple(
                DirectoryChange(path, None if inode is None else numbers[inode], old_path)
                for path, inode, old_path in self._pending_names
            ),
            files={
                number: File(bytes(inode.durable), tuple(inode.pending))
                for inode, number in numbers.items()
            },
        )
        self.names = {path: Inode(data) for path, data in crash_point.image(random).items()}
        self._durable_names = dict(self.names)
        self._pending_names = []

    def _record(self, inode: Inode, change: Write | Truncate) -> None:
        _change(inode.cached, change)
        inode.pending.append(change)


def _change(content: bytearray, change: Write | Truncate) -> None:
    start = change[0]
    if start > len(content):
        content.extend(bytes(start - len(content)))
    if isinstance(change, Write):
        data = change.data
        content[start : start + len(data)] = data
    else:
        del content[start:]


def _rename(names: dict[str, Inode], change: tuple[str, Inode | None, str | None]) -> None:
    path, inode, old_path = change
    if old_path is not None:
        names.pop(old_path, None)
    if inode is None:
        names.pop(path, None)
    else:
        names[path] = inode
