"""A disk in memory, with the page cache before it.

A process that ends leaves the cache as it is. When the power fails, what a disk may hold then is
for `tests.support.storage.power_loss` to say, which the store's own tests use as well.
"""

from __future__ import annotations

import errno
import os
from random import Random

from tests.support.storage.power_loss import CrashPoint, DirectoryChange, File, Truncate, Write


class Interrupted(BaseException):
    """The process ended in the middle of a system call."""


class Inode:
    """A file's content: as the cache has it, as the disk has it, and what lies between."""

    __slots__ = ("cached", "durable", "pending")

    def __init__(self, content: bytes = b"") -> None:
        self.cached, self.durable = bytearray(content), bytearray(content)
        self.pending: list[Write | Truncate] = []

    def sync(self) -> None:
        """The disk has it all."""
        for change in self.pending:
            _change(self.durable, change)
        self.pending.clear()

    def drop_cache(self) -> None:
        """What was never synced, and is not marked to be, is seen to be gone."""
        self.cached = bytearray(self.durable)
        for change in self.pending:
            _change(self.cached, change)


class Disk:
    """The files of one node, by their paths; what they are in is "" and its children.

    ``room``: how many bytes files may still grow by; None for any number. ``fails``: the next sync
    does, and loses what it was to write. ``calls_left``: the process ends after so many system
    calls.
    """

    def __init__(self) -> None:
        self.names: dict[str, Inode] = {}
        self.directories = {""}
        self.room: int | None = None
        self.fails = False
        self.calls_left: int | None = None
        self._durable_names: dict[str, Inode] = {}
        self._pending_names: list[tuple[str, Inode | None, str | None]] = []

    def step(self) -> None:
        """A system call begins."""
        if self.calls_left is not None:
            if not self.calls_left:
                raise Interrupted
            self.calls_left -= 1

    def rename(self, path: str, inode: Inode | None, was: str | None = None) -> None:
        """Let ``path`` mean another file, or nothing."""
        self.step()
        change = (path, inode, was)
        _rename(self.names, change)
        self._pending_names.append(change)

    def write(self, inode: Inode, offset: int, data: bytes) -> int:
        """Write what there is room for; how much that was. Raises OSError for nothing."""
        self.step()
        grows = offset + len(data) - len(inode.cached)
        if self.room is not None and grows > 0:
            if grows > self.room:
                data = data[: len(data) - grows + self.room]
                grows = self.room
                if not data:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self.room -= grows
        self._note(inode, Write(offset, data))
        return len(data)

    def truncate(self, inode: Inode, size: int) -> None:
        """Cut a file off, or add zeros."""
        self.step()
        self._note(inode, Truncate(size))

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
        """Keep what was synced, and of the rest whatever chance leaves."""
        changed = [inode for _, inode, _ in self._pending_names if inode is not None]
        numbers = {
            inode: number
            for number, inode in enumerate(
                dict.fromkeys([*self._durable_names.values(), *changed]), start=1
            )
        }
        moment = CrashPoint(
            step="",
            acknowledged=0,
            names={path: numbers[inode] for path, inode in self._durable_names.items()},
            pending_names=tuple(
                DirectoryChange(path, None if inode is None else numbers[inode], was)
                for path, inode, was in self._pending_names
            ),
            files={
                number: File(bytes(inode.durable), tuple(inode.pending))
                for inode, number in numbers.items()
            },
        )
        self.names = {path: Inode(data) for path, data in moment.image(random).items()}
        self._durable_names = dict(self.names)
        self._pending_names = []

    def _note(self, inode: Inode, change: Write | Truncate) -> None:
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
    path, inode, was = change
    if was is not None:
        names.pop(was, None)
    if inode is None:
        names.pop(path, None)
    else:
        names[path] = inode
