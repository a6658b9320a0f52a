"""A file on its way into the store: nothing of it stays unless it is published.

A live partial file carries a shared flock(2), which the kernel undoes when its process dies. So
the files that a killed import left behind are exactly those that can be locked exclusively, also
when another process imports into the same directory. The lock is shared because it lasts beyond
publishing: `ImageStore.hold` on the new image must not wait for it.
"""

from __future__ import annotations

import fcntl
import os
import secrets
from contextlib import suppress
from pathlib import Path

from blixard.images.importing import Importer
from blixard.images.layout import IMAGE_MODE, Layout
from blixard.images.publishing import publish
from blixard.images.stored import StoredImage, describe

_SUFFIX = ".partial"


class PartialFile:
    """An unpublished image file and its importer. Blocking; methods raise OSError."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.path, self._fd = _create_locked(layout.partial)
        self.importer = Importer(self._fd)

    @property
    def fd(self) -> int:
        """Its descriptor, until `discard`."""
        return self._fd

    @property
    def allocated_bytes(self) -> int:
        """What the file takes on disk so far."""
        return os.fstat(self._fd).st_blocks * 512

    def describe(
        self, sha256: str, *, declared_format: str, max_virtual_size_bytes: int
    ) -> StoredImage:
        """The facts of what was written; see `stored.describe`."""
        return describe(
            self._fd,
            sha256,
            declared_format=declared_format,
            max_virtual_size_bytes=max_virtual_size_bytes,
        )

    def readable(self) -> int:
        """The file's descriptor, once everybody who is given it may open it to read."""
        os.fchmod(self._fd, IMAGE_MODE)
        return self._fd

    def lend(self) -> int:
        """The file's descriptor, once everybody who is given it may open it to write."""
        os.fchmod(self._fd, 0o666)  # nobody else can enter its directory
        return self._fd

    def publish(self, image: StoredImage) -> StoredImage:
        """Make the file durable, and the image at its address; see `publishing.publish`."""
        return publish(self._layout, self.path, self._fd, image, self.importer.manifest)

    def discard(self) -> None:
        """Close the file and remove its partial name, if it still has it."""
        try:
            self.importer.close()
            with suppress(FileNotFoundError):  # replaced a damaged image: the name has moved
                self.path.unlink()
        finally:
            os.close(self._fd)


def remove_stale(directory: Path) -> None:
    """Remove the partial files whose process has died. Blocking; raises OSError."""
    for path in directory.glob("*" + _SUFFIX):
        with suppress(FileNotFoundError):  # its import ended meanwhile
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
            try:
                if _try_lock(fd):
                    path.unlink()
            finally:
                os.close(fd)


def _create_locked(directory: Path) -> tuple[Path, int]:
    while True:
        path = directory / f"{secrets.token_hex(16)}{_SUFFIX}"
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_SH)
            if os.fstat(fd).st_nlink:
                return path, fd
        except BaseException:
            os.close(fd)
            path.unlink(missing_ok=True)
            raise
        os.close(fd)  # a cleaner saw it before it was locked, and removed it


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
