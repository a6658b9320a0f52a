"""Locks stored images so that an image in use cannot be deleted.

A "hold" is a shared lock, taken to use an image. A "claim" is an exclusive lock, taken to delete an
image. Both use flock(2) on the image file, which works within and between processes. The kernel
releases the locks of a process that dies.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.images.blobs.errors import storage_errors
from blixard.model.errors import BlixardError, Code


class ImageLocks:
    """The image locks of one store, keyed by image path.

    :param root: the store's directory, for error messages.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._claims: dict[Path, asyncio.Event] = {}

    @asynccontextmanager
    async def claim(self, path: Path) -> AsyncIterator[bool]:
        """Lock an image exclusively, and yield whether the image exists.

        Callers of `hold` wait until the claim is released.

        :raises BlixardError: FAILED_PRECONDITION if the image is held or already claimed.
        """
        if path in self._claims:
            raise _in_use_error(path)
        self._claims[path] = asyncio.Event()
        try:
            with storage_errors(self._root, f"delete image {path.name}"):
                fd = await in_thread(lambda: _open_exclusive(path), undo=_close_if_open)
            try:
                yield fd is not None
            finally:
                await in_thread(lambda: _close_if_open(fd))
        finally:
            self._claims.pop(path).set()

    @asynccontextmanager
    async def hold(self, path: Path) -> AsyncIterator[None]:
        """Take a shared lock, which prevents the image from being claimed.

        :raises BlixardError: NOT_FOUND if the image does not exist.
        """
        while (claimed := self._claims.get(path)) is not None:
            await claimed.wait()  # waiting in flock instead would block a thread
        with storage_errors(self._root, f"lock image {path.name}"):
            fd = await in_thread(lambda: _open_locked(path, fcntl.LOCK_SH), undo=_close_if_open)
        if fd is None:
            raise BlixardError(Code.NOT_FOUND, f"image {path.name} is not in {self._root}")
        async with closing_in_thread(fd):
            yield


def _open_locked(path: Path, operation: int) -> int | None:
    """Open and flock an image; return None if the image does not exist or has been deleted."""
    while True:
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except FileNotFoundError:
            return None
        try:
            fcntl.flock(fd, operation)
            if os.fstat(fd).st_nlink:
                return fd
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # deleted between open and flock; retry, as the path may exist again


def _close_if_open(fd: int | None) -> None:
    if fd is not None:
        os.close(fd)


def _open_exclusive(path: Path) -> int | None:
    try:
        return _open_locked(path, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise _in_use_error(path) from None


def _in_use_error(path: Path) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"image {path.name} is in use: a disk is being created from it, or it is being imported",
    )
