"""Simulates power loss: computes the possible contents of a directory when unsynced data is lost.

`Disk.watch` intercepts ``os`` calls and tracks, for one directory tree, which changes are durable
and which are pending. For each step it can produce the trees that a power loss could leave:

- Bytes written since a file's last fdatasync may be partly present, sector by sector, or be zeros
  or garbage. A later truncation may be missing. Synced bytes are always present.
- Any subset of the names created, changed or removed since the directory's last fsync may persist.
  Syncing a file does not make its name durable.

Directories themselves count as durable once created, except on a `TreeDisk`.
"""

from __future__ import annotations

import math
import os
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

SECTOR = 512


class Write(NamedTuple):
    offset: int
    data: bytes


class Truncate(NamedTuple):
    size: int


@dataclass(frozen=True)
class DirectoryChange:
    """A directory change: ``path`` now refers to ``inode``, or is removed if that is None."""

    path: str
    inode: int | None
    old_path: str | None = None  # the old name, for a rename


@dataclass(frozen=True)
class File:
    durable: bytes = b""
    pending: tuple[Write | Truncate, ...] = ()

    def current_content(self) -> bytes:
        content = self.durable
        for change in self.pending:
            content = _apply(content, change)
        return content


@dataclass(frozen=True)
class CrashPoint:
    """The durable and the pending state of the disk after one step."""

    step: str
    acknowledged: int
    names: dict[str, int]
    pending_names: tuple[DirectoryChange, ...]
    files: dict[int, File]

    def image(self, rng: random.Random) -> dict[str, bytes]:
        """Return one possible content of the tree, keyed by path relative to its root."""
        names = dict(self.names)
        share = rng.choice([0.0, 0.5, 1.0])
        for change in self.pending_names:
            if rng.random() < share:
                _rename(names, change)
        mood = rng.choice(["nothing", "everything", "torn", "torn"])
        return {
            path: _content_after_crash(self.files[inode], mood, rng)
            for path, inode in names.items()
        }

    def every_image(self, limit: int, rng: random.Random) -> Iterator[dict[str, bytes]]:
        """Yield every distinct tree that complete sectors and names can produce, in no particular
        order.

        If there are more than ``limit``, yield a random sample.
        """
        changes = self.pending_names
        named = {*self.names.values(), *(change.inode for change in changes)}
        by_inode = {
            inode: _possible_contents(file, limit)
            for inode, file in self.files.items()
            if inode in named
        }
        count = 2 ** len(changes) * math.prod(map(len, by_inode.values()))
        numbers = range(count) if count <= limit else _sample_indexes(count, limit, rng)
        seen: set[tuple[tuple[str, bytes], ...]] = set()
        for number in numbers:
            rest, names = number, dict(self.names)
            for change in changes:
                rest, here = divmod(rest, 2)
                if here:
                    _rename(names, change)
            picked = {}
            for inode, outcomes in by_inode.items():
                rest, place = divmod(rest, len(outcomes))
                picked[inode] = outcomes[place]
            image = {path: picked[inode] for path, inode in names.items()}
            key = tuple(sorted(image.items()))
            if key not in seen:
                seen.add(key)
                yield image


@dataclass
class Disk:
    """Tracks the tree under ``root``. ``acknowledged`` returns the count of acknowledged writes.

    ``lies`` names the sync calls that report success but have no effect. This injects a fault that
    the caller's check must find.
    """

    root: Path
    acknowledged: Callable[[], int]
    lies: frozenset[str] = frozenset()
    crash_points: list[CrashPoint] = field(default_factory=list)
    _names: dict[str, int] = field(default_factory=dict)
    _pending_names: list[DirectoryChange] = field(default_factory=list)
    _files: dict[int, File] = field(default_factory=dict)
    _fds: dict[int, tuple[str, int | None]] = field(default_factory=dict)
    _lock: threading.RLock = field(default_factory=threading.RLock)

    @contextmanager
    def watch(self) -> Iterator[None]:
        """Record until the block ends."""
        watched = self._handlers()
        real = {name: getattr(os, name) for name in watched}

        def intercept(name: str) -> Callable[..., Any]:
            def call(*args: Any, **named: Any) -> Any:
                with self._lock:
                    result = real[name](*args, **named)
                    watched[name](result, *args)
                    return result

            return call

        try:
            for name in watched:
                setattr(os, name, intercept(name))
            yield
        finally:
            for name, function in real.items():
                setattr(os, name, function)

    def final(self) -> CrashPoint:
        """Return the current disk state, with everything acknowledged so far."""
        return self._crash_point("end")

    def _handlers(self) -> dict[str, Callable[..., None]]:
        return {
            "open": self._open, "close": self._close, "write": self._write,
            "ftruncate": self._ftruncate, "fdatasync": self._fdatasync, "fsync": self._fsync,
            "replace": self._replace, "unlink": self._unlink,
        }  # fmt: skip

    def _crash_point(self, step: str) -> CrashPoint:
        return CrashPoint(
            step, self.acknowledged(), dict(self._names), tuple(self._pending_names),
            dict(self._files),
        )  # fmt: skip

    def _record_step(self, step: str) -> None:
        self.crash_points.append(self._crash_point(step))

    def _relative_path(self, path: Any) -> str | None:
        path = os.fspath(path)
        return os.path.relpath(path, self.root) if Path(path).is_relative_to(self.root) else None

    def _current_names(self) -> dict[str, int]:
        names = dict(self._names)
        for change in self._pending_names:
            _rename(names, change)
        return names

    def _open(self, fd: int, path: Any, flags: int, *_: Any) -> None:
        if (name := self._relative_path(path)) is None:
            return
        if flags & os.O_DIRECTORY:
            self._fds[fd] = (name, None)
            return
        inode = self._current_names().get(name)
        if inode is None:
            inode = len(self._files) + 1
            self._files[inode] = File()
            self._pending_names.append(DirectoryChange(name, inode))
        elif flags & os.O_TRUNC:
            self._change(inode, Truncate(0))
        self._fds[fd] = (name, inode)
        self._record_step(f"open {name}")

    def _close(self, _: None, fd: int) -> None:
        self._fds.pop(fd, None)

    def _change(self, inode: int, change: Write | Truncate) -> None:
        file = self._files[inode]
        self._files[inode] = replace(file, pending=(*file.pending, change))

    def _write(self, written: int, fd: int, data: Any) -> None:
        name, inode = self._fds.get(fd, ("", None))
        if inode is None:
            return
        # Where the write began, also after a seek or a read.
        offset = os.lseek(fd, 0, os.SEEK_CUR) - written
        self._change(inode, Write(offset, bytes(data)[:written]))
        self._record_step(f"write {name}")

    def _ftruncate(self, _: None, fd: int, size: int) -> None:
        name, inode = self._fds.get(fd, ("", None))
        if inode is not None:
            self._change(inode, Truncate(size))
            self._record_step(f"ftruncate {name}")

    def _fdatasync(self, _: None, fd: int) -> None:
        self._sync("fdatasync", fd)

    def _fsync(self, _: None, fd: int) -> None:
        self._sync("fsync", fd)

    def _sync(self, call: str, fd: int) -> None:
        if fd not in self._fds:
            return
        name, inode = self._fds[fd]
        if call not in self.lies:
            if inode is not None:
                self._files[inode] = File(durable=self._files[inode].current_content())
            else:
                here = [c for c in self._pending_names if (os.path.dirname(c.path) or ".") == name]
                for change in here:
                    _rename(self._names, change)
                    self._pending_names.remove(change)
        self._record_step(f"{call} {name}")

    def _replace(self, _: None, old: Any, new: Any) -> None:
        source, target = self._relative_path(old), self._relative_path(new)
        if source is not None and target is not None:
            self._pending_names.append(
                DirectoryChange(target, self._current_names()[source], old_path=source)
            )
            self._record_step(f"rename {source} {target}")

    def _unlink(self, _: None, path: Any) -> None:
        if (name := self._relative_path(path)) is not None:
            self._pending_names.append(DirectoryChange(name, None))
            self._record_step(f"unlink {name}")


class TreeDisk(Disk):
    """A disk for code that creates directories, writes each file once, and moves files around.

    A new directory is lost with its content unless its parent is synced. The model has a directory
    as an empty file whose name ends with `DIRECTORY`. A file's content is read when the file is
    synced or renamed, because buffered writes do not pass through ``os``. The removal of a tree is
    never durable.
    """

    DIRECTORY = " (directory)"

    def images(self, point: CrashPoint, rng: random.Random) -> Iterator[dict[str, bytes]]:
        """Yield a random tree, and those with synced bytes and none, one or all unsynced names."""
        yield self._reachable(point.image(rng))
        for changes in ((), *zip(point.pending_names), point.pending_names):
            names = dict(point.names)
            for change in changes:
                _rename(names, change)
            yield self._reachable({path: point.files[names[path]].durable for path in names})

    def _reachable(self, image: dict[str, bytes]) -> dict[str, bytes]:
        def has_parents(path: str) -> bool:
            parent = path.rpartition("/")[0]
            return not parent or (parent + self.DIRECTORY in image and has_parents(parent))

        files = (path for path in image if not path.endswith(self.DIRECTORY))
        return {path: image[path] for path in files if has_parents(path)}

    def _handlers(self) -> dict[str, Callable[..., None]]:
        return super()._handlers() | {"mkdir": self._mkdir, "rename": self._replace}

    def _relative_path(self, path: Any) -> str | None:
        return super()._relative_path(os.fsdecode(path))

    def _mkdir(self, _: None, path: Any, *__: Any) -> None:
        if (name := self._relative_path(path)) is not None:
            self._files.setdefault(0, File())
            self._pending_names.append(DirectoryChange(name + self.DIRECTORY, 0))

    def _open(self, fd: int, path: Any, flags: int, *_: Any) -> None:
        self._fds.pop(fd, None)  # A file object closes its descriptor without `os.close`.
        if flags & (os.O_CREAT | os.O_DIRECTORY):
            super()._open(fd, path, flags)

    def _write(self, written: int, fd: int, data: Any) -> None:
        pass

    def _read_content(self, inode: int | None, path: Path) -> None:
        if inode and (content := path.read_bytes()) != self._files[inode].current_content():
            self._change(inode, Write(0, content))
            self._record_step(f"write {path.name}")

    def _sync(self, call: str, fd: int) -> None:
        if fd in self._fds and self._relative_path(os.readlink(f"/proc/self/fd/{fd}")):
            name, inode = self._fds[fd]
            self._read_content(inode, self.root / name)
            super()._sync(call, fd)

    def _replace(self, _: None, old: Any, new: Any) -> None:
        if (source := self._relative_path(old)) is not None:
            self._read_content(self._current_names()[source], Path(new))
            super()._replace(None, old, new)
            # Only the target's directory may get synced, which must not bring the source back.
            self._pending_names = [each for each in self._pending_names if each.path != source]


def _rename(names: dict[str, int], change: DirectoryChange) -> None:
    if change.old_path is not None:
        names.pop(change.old_path, None)
    if change.inode is None:
        names.pop(change.path, None)
    else:
        names[change.path] = change.inode


def _apply(content: bytes, change: Write | Truncate) -> bytes:
    if isinstance(change, Truncate):
        return content[: change.size].ljust(change.size, b"\0")
    padded = content.ljust(change.offset, b"\0")
    return padded[: change.offset] + change.data + padded[change.offset + len(change.data) :]


def _sample_indexes(count: int, limit: int, rng: random.Random) -> list[int]:
    """Return the first, the last and random numbers below ``count``, which may be too large for
    sample().
    """
    return [0, count - 1, *(rng.randrange(count) for _ in range(limit - 2))]


def _possible_contents(file: File, limit: int) -> list[bytes]:
    """Return the possible contents of a file, simplest first, limited to about ``limit``.

    For each prefix of the pending changes, any subset of the changed sectors may be written.
    """
    found = dict.fromkeys([file.durable, file.current_content()])
    for count in range(1, len(file.pending) + 1):
        new = replace(file, pending=file.pending[:count]).current_content()
        lengths = sorted(
            {len(new), len(file.durable), *_end_offsets(file.pending[:count], len(new))}
        )
        old = file.durable.ljust(len(new), b"\0")
        changed = [
            start for start in range(0, len(new), SECTOR)
            if new[start : start + SECTOR] != old[start : start + SECTOR]
        ]  # fmt: skip
        for arrived in range(min(2 ** len(changed), limit)):
            content = bytearray(old)
            for place, start in enumerate(changed):
                if arrived >> place & 1:
                    content[start : start + SECTOR] = new[start : start + SECTOR]
            for length in lengths:
                found[bytes(content[:length])] = None
    return list(found)


def _end_offsets(changes: tuple[Write | Truncate, ...], longest: int) -> list[int]:
    """Return the end offsets of the pending changes, up to ``longest``."""
    ends = [c.offset + len(c.data) if isinstance(c, Write) else c.size for c in changes]
    return [end for end in ends if end <= longest]


def _content_after_crash(file: File, mode: str, rng: random.Random) -> bytes:
    """Return the durable content plus none, all or some sectors of the pending changes."""
    if mode == "nothing" or not file.pending:
        return file.durable
    arrived = rng.choice([len(file.pending), rng.randint(1, len(file.pending))])
    full = replace(file, pending=file.pending[:arrived]).current_content()
    if mode == "everything":
        return full
    torn = bytearray(full[: rng.randint(min(len(full), len(file.durable)), len(full))])
    for start in range(0, len(torn), SECTOR):
        old = file.durable[start : start + SECTOR]
        length = min(SECTOR, len(torn) - start)
        fate = rng.choice(["new", "old", "garbage"])
        if fate == "old":
            torn[start : start + length] = old.ljust(length, b"\0")[:length]
        elif fate == "garbage":
            # Sector writes are atomic, so synced bytes in the sector are safe.
            kept = old[:length]
            torn[start : start + length] = kept + rng.randbytes(length - len(kept))
    return bytes(torn)
