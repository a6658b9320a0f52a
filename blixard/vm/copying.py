"""Copying a guest's disk for another guest: sparse, a slice at a time, whole or not at all."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain, Overlay, Proceed
from blixard.vm.files import (
    PRIVATE_MODE,
    commit_partial,
    make_directory,
    partial_path,
    remove_directory,
    translate_os_error,
)

SLICE_BYTES = 32 << 20
"""What is copied between two looks at whether to go on."""
_FICLONE = 0x40049409  # linux/fs.h: _IOW(0x94, 9, int)
_NO_RANGE_COPY = frozenset({errno.EXDEV, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL})

Inspect = Callable[[Overlay], bool]
"""Whether the overlay's file is there; raises FAILED_PRECONDITION for one that is another disk."""


IS_ON = "is on: stop it first"
IS_SAVED = (
    "was saved with its memory, which has what its disk still lacks: start it, shut it down, and "
    "try again"
)


def not_to_copy(source: str, problem: str) -> BlixardError:
    """The refusal to copy the disk of a domain, with the `problem` that it has."""
    return BlixardError(
        Code.FAILED_PRECONDITION, f"domain {source}, whose disk was to be copied, {problem}"
    )


async def copy_root_disk(
    source: Path, domain: Domain, *, inspect: Inspect, proceed: Proceed
) -> bool:
    """Make the root disk of `domain`, which is not defined yet, a copy of `source`.

    One that is there already is the copy: it took its name when it was whole and durable. A
    directory that was made for a copy that failed is removed again.

    Raises as `inspect`; RESOURCE_EXHAUSTED when the disk is full; CONFLICT when the source
    changed while it was read.
    """
    if await asyncio.to_thread(inspect, domain.overlay):
        return True
    if not await asyncio.to_thread(inspect, replace(domain.overlay, path=str(source))):
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to copy, {source}, is missing")
    directory = Path(domain.directory)
    made, whole = False, False
    try:
        made = await in_thread(lambda: make_directory(directory))
        whole = await copy_file(source, Path(domain.overlay.path), proceed)
    except OSError as error:
        raise translate_os_error(error, f"copying the disk {source}") from error
    finally:
        if made and not whole:
            await in_thread(lambda: remove_directory(directory))
    return whole


async def copy_file(source: Path, target: Path, proceed: Proceed, *, quiet: bool = True) -> bool:
    """Copy a file as DiskCopy does; False where `proceed` said so, and nothing is left then."""
    copy = await in_thread(lambda: DiskCopy(source, target, quiet=quiet), undo=DiskCopy.discard)
    try:
        while await in_thread(copy.step):
            if not await proceed(copy.done_bytes, copy.total_bytes):
                return False
        await in_thread(copy.finish)
        return True
    finally:
        await in_thread(copy.discard)


class DiskCopy:
    """One copy under way; blocking, and every method may raise OSError.

    A file system that can share blocks between files does so, which takes no time and no space;
    elsewhere the data is copied and the holes stay holes. Bytes count allocated ones.

    :param quiet: nobody may write the source. Otherwise only its parts count that stay as they are.
    :raises BlixardError: RESOURCE_EXHAUSTED where the file system has too little room.
    """

    def __init__(self, source: Path, target: Path, *, quiet: bool = True) -> None:
        self._source, self._target, self._quiet = source, target, quiet
        self._from = os.open(source, os.O_RDONLY | os.O_CLOEXEC)
        try:
            self._before = os.fstat(self._from)
            partial = partial_path(target)
            partial.unlink(missing_ok=True)
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
            self._to = os.open(partial, flags, PRIVATE_MODE)
        except BaseException:
            os.close(self._from)
            raise
        self._offset = 0
        self._data_end = 0
        self._ranges = True
        self.done_bytes = 0
        self.total_bytes = min(self._before.st_size, self._before.st_blocks * 512)
        try:
            self._begin()
        except BaseException:
            self.discard()
            raise

    def _begin(self) -> None:
        try:
            fcntl.ioctl(self._to, _FICLONE, self._from)
        except OSError:  # another file system, or one that shares no blocks
            room = os.fstatvfs(self._to)
            free = room.f_bavail * room.f_frsize
            if free < self.total_bytes:
                raise BlixardError(
                    Code.RESOURCE_EXHAUSTED,
                    f"the copy of {self._source} takes {self.total_bytes} bytes; {free} are free "
                    f"in {self._target.parent}",
                ) from None
            os.ftruncate(self._to, self._before.st_size)
        else:
            self._offset, self.done_bytes = self._before.st_size, self.total_bytes

    def step(self) -> bool:
        """Copy a slice; whether anything is left."""
        left = SLICE_BYTES
        while left > 0 and self._offset < self._before.st_size:
            if self._offset >= self._data_end and not self._find_data():
                self._offset = self._before.st_size
                break
            count = self._copy(min(left, self._data_end - self._offset))
            if not count:
                raise self._changed()
            self._offset += count
            self.done_bytes += count
            left -= count
        return self._offset < self._before.st_size

    def _find_data(self) -> bool:
        """Go on to the next run of data; False where only a hole is left."""
        try:
            start = os.lseek(self._from, self._offset, os.SEEK_DATA)
            end = os.lseek(self._from, start, os.SEEK_HOLE)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return False
            raise
        self._offset, self._data_end = start, min(end, self._before.st_size)
        return start < self._data_end

    def _copy(self, count: int) -> int:
        at = self._offset
        if self._ranges:
            try:
                return os.copy_file_range(self._from, self._to, count, at, at)
            except OSError as error:
                if error.errno not in _NO_RANGE_COPY:
                    raise
                self._ranges = False
        return os.pwrite(self._to, os.pread(self._from, min(count, 1 << 20), at), at)

    def finish(self) -> None:
        """Give the copy its name, durably. :raises BlixardError: CONFLICT for a changed source."""
        now = self._source.stat()
        before = self._before
        if self._quiet and (now.st_ino, now.st_size, now.st_mtime_ns) != (
            before.st_ino,
            before.st_size,
            before.st_mtime_ns,
        ):
            raise self._changed()
        commit_partial(self._target)

    def discard(self) -> None:
        """Close, and remove what is not finished; twice does no harm."""
        if self._from >= 0:
            partial_path(self._target).unlink(missing_ok=True)
            os.close(self._to)
            os.close(self._from)
            self._from = self._to = -1

    def _changed(self) -> BlixardError:
        return BlixardError(
            Code.CONFLICT, f"the disk {self._source} was written while it was copied: is its VM on?"
        )
