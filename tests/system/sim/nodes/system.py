"""The part of the operating system that the real store needs, over simulated disks."""

from __future__ import annotations

import errno
import fnmatch
import os
from collections.abc import Callable, Iterator
from io import BytesIO
from typing import Any

from tests.system.sim.nodes.disk import Disk, Inode


class SimulatedPath:
    """A replacement for ``pathlib.Path`` on a simulated disk."""

    __slots__ = ("disk", "path")

    def __init__(self, disk: Disk, path: str = "") -> None:
        self.disk, self.path = disk, path

    def __truediv__(self, name: str) -> SimulatedPath:
        return SimulatedPath(self.disk, f"{self.path}/{name}" if self.path else name)

    def __lt__(self, other: SimulatedPath) -> bool:
        return self.path < other.path

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SimulatedPath) and (self.disk, self.path) == (
            other.disk,
            other.path,
        )

    def __hash__(self) -> int:
        return hash(self.path)

    def __str__(self) -> str:
        return f"/{self.path}"

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def stem(self) -> str:
        return self.name.rpartition(".")[0] or self.name

    @property
    def parent(self) -> SimulatedPath:
        return SimulatedPath(self.disk, self.path.rpartition("/")[0])

    def with_name(self, name: str) -> SimulatedPath:
        return self.parent / name

    def exists(self) -> bool:
        return self.path in self.disk.names or self.is_dir()

    def is_dir(self) -> bool:
        return self.path in self.disk.directories

    def mkdir(self, mode: int = 0, exist_ok: bool = False) -> None:
        self.disk.directories.add(self.path)

    def glob(self, pattern: str) -> Iterator[SimulatedPath]:
        inside = f"{self.path}/" if self.path else ""
        for path in list(self.disk.names):
            name = path[len(inside) :]
            if path.startswith(inside) and "/" not in name and fnmatch.fnmatchcase(name, pattern):
                yield SimulatedPath(self.disk, path)

    def replace(self, target: SimulatedPath) -> SimulatedPath:
        self.disk.rename(target.path, self.inode(), self.path)
        return target

    def unlink(self, missing_ok: bool = False) -> None:
        if self.path in self.disk.names or not missing_ok:
            self.inode()
            self.disk.rename(self.path, None)

    def stat(self) -> os.stat_result:
        return os.stat_result((0, 0, 0, 1, 0, 0, len(self.inode().cached), 0, 0, 0))

    def read_bytes(self) -> bytes:
        return bytes(self.inode().cached)

    def open(self, mode: str, buffering: int = 0) -> BytesIO:
        assert mode == "rb"
        return BytesIO(self.inode().cached)

    def inode(self) -> Inode:
        """Return the file at this path, or raise FileNotFoundError."""
        try:
            return self.disk.names[self.path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(self)) from None


class _Open:
    """An open file, or an open directory if `inode` is None."""

    __slots__ = ("at", "inode", "path")

    def __init__(self, path: SimulatedPath, inode: Inode | None) -> None:
        self.path, self.inode, self.at = path, inode, 0


class System:
    """Replaces ``os`` and ``fcntl`` for the store, on any number of disks.

    :param random: returns the given number of random bytes.
    """

    def __init__(self, random: Callable[[int], bytes]) -> None:
        self.urandom = random
        self._open: dict[int, _Open] = {}
        self._locks: dict[Inode, int] = {}
        self._next = 1000

    def __getattr__(self, name: str) -> Any:
        if not name.isupper() and name != "strerror":  # constants are those of the real system
            raise AttributeError(f"the simulated system has no {name}")
        value = getattr(os, name)
        setattr(self, name, value)
        return value

    LOCK_EX, LOCK_NB = 2, 4

    def forget(self, disk: Disk) -> None:
        """Close the files of the ended process that used this disk."""
        for fd in [fd for fd, opened in self._open.items() if opened.path.disk is disk]:
            self.close(fd)

    def getpid(self) -> int:
        return 1

    def open(self, path: SimulatedPath, flags: int, mode: int = 0) -> int:
        inode: Inode | None = None
        if not flags & os.O_DIRECTORY:
            if path.path not in path.disk.names and flags & os.O_CREAT:
                path.disk.rename(path.path, Inode())
            inode = path.inode()
            if flags & os.O_TRUNC and inode.cached:
                path.disk.truncate(inode, 0)
        self._next += 1
        self._open[self._next] = _Open(path, inode)
        return self._next

    def close(self, fd: int) -> None:
        self._open.pop(fd, None)
        for inode in [inode for inode, owner in self._locks.items() if owner == fd]:
            del self._locks[inode]

    def flock(self, fd: int, operation: int) -> None:
        _, inode = self._file(fd)
        if self._locks.setdefault(inode, fd) != fd:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))

    def write(self, fd: int, data: bytes | memoryview) -> int:
        opened, inode = self._file(fd)
        written = opened.path.disk.write(inode, opened.at, bytes(data))
        opened.at += written
        return written

    def read(self, fd: int, size: int) -> bytes:
        opened, _ = self._file(fd)
        data = self.pread(fd, size, opened.at)
        opened.at += len(data)
        return data

    def pread(self, fd: int, size: int, offset: int) -> bytes:
        _, inode = self._file(fd)
        return bytes(inode.cached[offset : offset + size])

    def lseek(self, fd: int, offset: int, whence: int) -> int:
        assert whence == os.SEEK_SET
        self._file(fd)[0].at = offset
        return offset

    def ftruncate(self, fd: int, size: int) -> None:
        opened, inode = self._file(fd)
        opened.path.disk.truncate(inode, size)

    def fdatasync(self, fd: int) -> None:
        opened, inode = self._file(fd)
        opened.path.disk.sync(inode)

    def fsync(self, fd: int) -> None:
        opened = self._open[fd]
        if opened.inode is None:
            opened.path.disk.sync_names(opened.path.path)
        else:
            opened.path.disk.sync(opened.inode)

    def posix_fadvise(self, fd: int, offset: int, length: int, advice: int) -> None:
        self._file(fd)[1].drop_cache()

    def _file(self, fd: int) -> tuple[_Open, Inode]:
        opened = self._open.get(fd)
        if opened is None or opened.inode is None:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return opened, opened.inode
