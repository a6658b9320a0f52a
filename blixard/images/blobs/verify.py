"""Verifies a stored image by reading it from the disk and hashing it, one slice at a time."""

from __future__ import annotations

import errno
import hashlib
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs.layout import Layout, set_marker

ProgressListener = Callable[[int, int | None], None]
"""Called on the event loop with the bytes done and the total bytes, or None if unknown."""

READ_BYTES = 1 << 20
SLICE_BYTES = 32 * READ_BYTES
"""The bytes per `FileHasher.step`, few enough for prompt cancellation."""


class FileHasher:
    """Hashes an open file. Blocking. The descriptor remains owned by the caller."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._sha256 = hashlib.sha256()
        self._buffer = bytearray(READ_BYTES)
        self.size = os.fstat(fd).st_size
        self.done_bytes = 0

    def step(self, slice_bytes: int = SLICE_BYTES) -> bool:
        """Hash up to ``slice_bytes`` more; return False at the end of the file.

        :raises OSError: on a disk error.
        """
        # Drop cached pages first, because an intact cached copy would hide corruption on the disk.
        os.posix_fadvise(self._fd, self.done_bytes, slice_bytes, os.POSIX_FADV_DONTNEED)
        view = memoryview(self._buffer)
        stop = self.done_bytes + slice_bytes
        while self.done_bytes < stop:
            count = os.preadv(self._fd, [view], self.done_bytes)
            if not count:
                return False
            self._sha256.update(view[:count])
            self.done_bytes += count
        return True

    def hexdigest(self) -> str:
        """Return the SHA-256 of the bytes read so far, as 64 lowercase hex digits."""
        return self._sha256.hexdigest()


HashStep = Callable[[FileHasher], Awaitable[bool]]
"""Hashes the next slice of a file; returns False at the end of the file."""


async def unthrottled_step(hasher: FileHasher) -> bool:
    """Hash the next slice without a rate limit."""
    return await in_thread(hasher.step)


async def verify_file(
    fd: int, sha256: str, progress: ProgressListener | None, step: HashStep
) -> str:
    """Verify an open file against `sha256`; return the problem, or ''.

    :raises OSError: on a disk error.
    """
    hasher = FileHasher(fd)
    try:
        while await step(hasher):
            if progress is not None:
                progress(hasher.done_bytes, hasher.size)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return f"the file cannot be read beyond byte {hasher.done_bytes}"
    actual = hasher.hexdigest()
    return "" if actual == sha256 else f"the SHA-256 of its content is now {actual}"


def record_result(fd: int, path: Path, damage_marker: Path, stamp: Path, problem: str) -> None:
    """Record a verification's result and time, unless the file at `path` has been replaced."""
    try:
        same = os.path.samestat(os.fstat(fd), path.lstat())
    except FileNotFoundError:
        return
    if same:
        set_marker(damage_marker, bool(problem))
        stamp.touch(mode=0o600)


def last_verified(layout: Layout) -> dict[str, float]:
    """Return the time of each image's last verification, in Unix seconds. Blocking.

    For an image that was never verified, return the time at which it was stored.

    :raises OSError: if the directory cannot be listed.
    """
    verified_at: dict[str, float] = {}
    for path in layout.find_images():
        for file in (path, layout.verified_stamp(path.name)):
            with suppress(FileNotFoundError):  # the image was deleted or has never been verified
                verified_at[path.name] = file.stat().st_mtime
    return verified_at
