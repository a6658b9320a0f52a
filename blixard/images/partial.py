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
from blixard.images.keeping import Keeping, Kept
from blixard.images.layout import IMAGE_MODE, Layout
from blixard.images.manifest import Kind
from blixard.images.publishing import publish
from blixard.images.stored import StoredImage, describe
from blixard.model.errors import BlixardError, Code

_SUFFIX = ".partial"


class PartialFile:
    """An unpublished image file and its importer. Blocking; methods raise OSError.

    :param kind: of its manifest.
    :param keeping: where it can be kept for a later import.
    :param kept: what is there, and is to be its beginning; else what is there goes.
    :raises BlixardError: see `not_kept`.
    """

    def __init__(
        self,
        layout: Layout,
        *,
        with_sha512: bool = False,
        kind: Kind = Kind.SHA256,
        keeping: Keeping | None = None,
        kept: Kept | None = None,
    ) -> None:
        self._layout = layout
        self._keeping = keeping
        if keeping is not None and kept is not None:
            self.path = _new_path(layout.partial)
            if (fd := keeping.take(kept, self.path)) is None:
                raise not_kept()
            self._fd = fd
        else:
            if keeping is not None:
                keeping.drop()
            self.path, self._fd = _create_locked(layout.partial)
        self.importer = Importer(self._fd, with_sha512=with_sha512, kind=kind)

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
        # First and for good: what is kept may be written to again, an image never.
        self.keep_nothing()
        self._keeping = None
        return publish(self._layout, self.path, self._fd, image, self.importer.manifest)

    def keep(self, kept: Kept) -> None:
        """Have its beginning outlive `discard`, and this process."""
        if self._keeping is not None:
            self._keeping.keep(self.path, self._fd, kept)

    def keep_nothing(self) -> None:
        """Undo `keep`."""
        if self._keeping is not None:
            self._keeping.drop(self._fd)

    def discard(self) -> None:
        """Close the file and remove its partial name, if it still has it."""
        try:
            self.importer.close()
            with suppress(FileNotFoundError):  # replaced a damaged image: the name has moved
                self.path.unlink()
        finally:
            os.close(self._fd)


def not_kept() -> BlixardError:
    """The refusal of an import that would go on with what is not here."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "this node does not have that beginning of the file: send all of it",
        field="offset_bytes",
    )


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


def _new_path(directory: Path) -> Path:
    return directory / f"{secrets.token_hex(16)}{_SUFFIX}"


def _create_locked(directory: Path) -> tuple[Path, int]:
    while True:
        path = _new_path(directory)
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
