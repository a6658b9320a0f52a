"""Copies a guest's disk for another guest: sparsely, in slices, and atomically."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from blixard import syscalls
from blixard.aiokit.blocking import in_thread
from blixard.fileio.sparse import data_extents
from blixard.hypervisor.bulk.budget import WRITEBACK_BYTES, BulkJob, current_job
from blixard.hypervisor.bulk.space import describe_claims
from blixard.hypervisor.contract.backend import Domain, Overlay, ProgressCallback
from blixard.hypervisor.host.files import (
    PRIVATE_MODE,
    commit_partial,
    make_directory,
    partial_path,
    remove_directory,
    translate_os_error,
)
from blixard.model.errors import BlixardError, Code

SLICE_BYTES = WRITEBACK_BYTES
"""The amount copied between two checks for cancellation."""
_FICLONE = 0x40049409  # linux/fs.h: _IOW(0x94, 9, int)
_NO_RANGE_COPY = frozenset({errno.EXDEV, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL})

OverlayInspector = Callable[[Overlay], bool]
"""Returns whether the overlay's file exists.

Raises FAILED_PRECONDITION if the file is larger than specified, or has a different base image.
"""


PROBLEM_RUNNING = "is running: stop it first"
PROBLEM_SAVED = (
    "has saved memory with data that is not yet on its disk: start it, shut it down, and try again"
)


def cannot_copy_error(source: str, problem: str) -> BlixardError:
    """Return the error for a domain whose disk cannot be copied because of `problem`."""
    return BlixardError(
        Code.FAILED_PRECONDITION, f"cannot copy the disk because domain {source} {problem}"
    )


async def copy_root_disk(
    source: Path, domain: Domain, *, inspect: OverlayInspector, on_progress: ProgressCallback
) -> bool:
    """Copy `source` to the root disk of `domain`, which is not defined yet.

    If the root disk already exists, the copy counts as done, because the copy is renamed into place
    only once it is complete and durable. If the copy fails, any directory that this call created is
    removed.

    Raises FAILED_PRECONDITION if the source is missing or `inspect` rejects a disk,
    RESOURCE_EXHAUSTED if the disk is full, and CONFLICT if the source changed during the copy.
    """
    if await asyncio.to_thread(inspect, domain.overlay):
        return True
    if not await asyncio.to_thread(inspect, replace(domain.overlay, path=str(source))):
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to copy, {source}, is missing")
    directory = Path(domain.overlay.path).parent
    created, complete = False, False
    try:
        created = await in_thread(lambda: make_directory(directory))
        complete = await copy_file(source, Path(domain.overlay.path), on_progress)
    except OSError as error:
        raise translate_os_error(error, f"copying the disk {source}") from error
    finally:
        if created and not complete:
            await in_thread(lambda: remove_directory(directory))
    return complete


async def copy_file(
    source: Path, target: Path, on_progress: ProgressCallback, *, expect_unchanged: bool = True
) -> bool:
    """Copy a file with FileCopier. If `on_progress` cancels, remove the copy and return False."""
    job = current_job()
    copier = await in_thread(
        lambda: FileCopier(source, target, expect_unchanged=expect_unchanged, job=job),
        undo=FileCopier.discard,
    )
    try:
        async with job.writing(partial_path(target)):
            has_more = True
            while has_more:
                done_bytes = copier.done_bytes
                has_more = await in_thread(copier.step)
                await job.advance(copier.done_bytes - done_bytes)
                if has_more and not await on_progress(copier.done_bytes, copier.total_bytes):
                    return False
        await in_thread(copier.finish)
        return True
    finally:
        await in_thread(copier.discard)


class FileCopier:
    """A copy in progress. Every method blocks and may raise OSError.

    Uses a reflink, which takes no time or space, if the file system supports it. Otherwise the data
    is copied and holes are preserved. Progress counts allocated bytes.

    :param expect_unchanged: make `finish` fail if the source was modified during the copy. If
        False, the source may be modified, and the copy is valid only for the unmodified parts.
    :param job: the job that claims the space.
    :raises BlixardError: RESOURCE_EXHAUSTED if the file system has too little free space.
    """

    def __init__(
        self,
        source: Path,
        target: Path,
        *,
        expect_unchanged: bool = True,
        job: BulkJob | None = None,
    ) -> None:
        self._job = job or current_job()
        self._source, self._target, self._expect_unchanged = source, target, expect_unchanged
        self._source_fd = os.open(source, os.O_RDONLY | os.O_CLOEXEC)
        try:
            self._initial_stat = os.fstat(self._source_fd)
            partial = partial_path(target)
            partial.unlink(missing_ok=True)
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
            self._target_fd = os.open(partial, flags, PRIVATE_MODE)
        except BaseException:
            os.close(self._source_fd)
            raise
        self._offset = 0
        self._data_end = 0
        self._use_copy_file_range = True
        self.done_bytes = 0
        self.total_bytes = min(self._initial_stat.st_size, self._initial_stat.st_blocks * 512)
        try:
            self._begin()
        except BaseException:
            self.discard()
            raise

    def _begin(self) -> None:
        try:
            fcntl.ioctl(self._target_fd, _FICLONE, self._source_fd)
        except OSError:  # different file systems, or no reflink support
            stats = os.fstatvfs(self._target_fd)
            free = stats.f_bavail * stats.f_frsize
            claimed = self._job.claim(os.fstat(self._target_fd).st_dev, self.total_bytes, free)
            if free < self.total_bytes + claimed:
                raise BlixardError(
                    Code.RESOURCE_EXHAUSTED,
                    f"not enough free space to copy {self._source}: {self.total_bytes} bytes are "
                    f"needed, and {free} are free in {self._target.parent}"
                    f"{describe_claims(claimed)}",
                ) from None
            os.ftruncate(self._target_fd, self._initial_stat.st_size)
        else:
            self._offset, self.done_bytes = self._initial_stat.st_size, self.total_bytes

    def step(self) -> bool:
        """Copy one slice, and return whether more remains."""
        remaining = SLICE_BYTES
        while remaining > 0 and self._offset < self._initial_stat.st_size:
            if self._offset >= self._data_end and not self._find_data():
                self._offset = self._initial_stat.st_size
                break
            count = self._copy(min(remaining, self._data_end - self._offset))
            if not count:
                raise self._source_changed_error()
            self._offset += count
            self.done_bytes += count
            remaining -= count
        return self._offset < self._initial_stat.st_size

    def _find_data(self) -> bool:
        """Seek to the next range of data. Return False if only a hole remains."""
        extent = next(data_extents(self._source_fd, self._initial_stat.st_size, self._offset), None)
        if extent is not None:
            self._offset, self._data_end = extent
        return extent is not None

    def _copy(self, count: int) -> int:
        offset = self._offset
        if self._use_copy_file_range:
            try:
                return syscalls.copy_file_range(self._source_fd, self._target_fd, count, offset)
            except OSError as error:
                if error.errno not in _NO_RANGE_COPY:
                    raise
                self._use_copy_file_range = False
        return os.pwrite(
            self._target_fd, os.pread(self._source_fd, min(count, 1 << 20), offset), offset
        )

    def finish(self) -> None:
        """Commit the copy durably.

        :raises BlixardError: CONFLICT if the source changed.
        """
        after = self._source.stat()
        before = self._initial_stat
        if self._expect_unchanged and (after.st_ino, after.st_size, after.st_mtime_ns) != (
            before.st_ino,
            before.st_size,
            before.st_mtime_ns,
        ):
            raise self._source_changed_error()
        commit_partial(self._target)

    def discard(self) -> None:
        """Close the files and remove an unfinished copy. Idempotent."""
        if self._source_fd >= 0:
            partial_path(self._target).unlink(missing_ok=True)
            os.close(self._target_fd)
            os.close(self._source_fd)
            self._source_fd = self._target_fd = -1

    def _source_changed_error(self) -> BlixardError:
        return BlixardError(
            Code.CONFLICT,
            f"the disk {self._source} was modified during the copy: check whether its VM is "
            "running",
        )
