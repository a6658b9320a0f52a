"""Manages the temporary file of an import, which is deleted unless it is added to the store.

A partial file in use has a shared flock(2), which the kernel releases when the process dies. If a
partial file can be locked exclusively, its import must therefore have been killed. This test for
leftover files works even while another process imports into the same directory.

An import still holds its lock for a moment after adding the file to the store (publishing it). The
lock is shared because an exclusive lock would block `ImageStore.hold`, which takes a shared lock on
the new image to protect it from deletion.

The prefix is the first part of the file, which an interrupted import saves so that a later import
can resume.
"""

from __future__ import annotations

import fcntl
import os
import secrets
from contextlib import suppress
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.images.blobs.layout import IMAGE_MODE, Layout
from blixard.images.blobs.publish import publish
from blixard.images.blobs.stored import StoredImage, describe
from blixard.images.formats.manifest import HashKind
from blixard.images.importing.resume import ResumeState, SavedPrefix
from blixard.images.importing.writer import ImageWriter
from blixard.model.errors import BlixardError, Code

_SUFFIX = ".partial"


class PartialFile:
    """An unpublished image file and its `ImageWriter`. Blocking; methods raise OSError.

    :param kind: the hash algorithm of the manifest (the list of the image's chunk digests).
    :param resume_state: the location for resume data, or None if the import is not resumable.
    :param saved_prefix: the data that an interrupted import saved, to resume from. If None, any
        saved prefix is deleted.
    :raises BlixardError: FAILED_PRECONDITION if this node no longer has `saved_prefix`.
    """

    def __init__(
        self,
        layout: Layout,
        *,
        with_sha512: bool = False,
        kind: HashKind = HashKind.SHA256,
        resume_state: ResumeState | None = None,
        saved_prefix: SavedPrefix | None = None,
    ) -> None:
        self._layout = layout
        self._resume_state = resume_state
        if resume_state is not None and saved_prefix is not None:
            self.path = _new_path(layout.partial)
            if (fd := resume_state.restore(saved_prefix, self.path)) is None:
                raise no_saved_prefix_error()
            self._fd = fd
        else:
            if resume_state is not None:
                resume_state.drop()
            self.path, self._fd = _create_locked(layout.partial)
        self.writer = ImageWriter(self._fd, with_sha512=with_sha512, kind=kind)

    @property
    def fd(self) -> int:
        """The file descriptor, valid until `discard`."""
        return self._fd

    @property
    def allocated_bytes(self) -> int:
        """The disk space that the file uses so far."""
        return os.fstat(self._fd).st_blocks * 512

    def describe(
        self, sha256: str, *, declared_format: str, max_virtual_size_bytes: int
    ) -> StoredImage:
        """Validate and describe the written file; see `blixard.images.blobs.stored.describe`."""
        return describe(
            self._fd,
            sha256,
            declared_format=declared_format,
            max_virtual_size_bytes=max_virtual_size_bytes,
        )

    def make_readable(self) -> int:
        """Make the file world-readable, so that a sandbox can reopen it; return the descriptor."""
        os.fchmod(self._fd, IMAGE_MODE)
        return self._fd

    def make_writable(self) -> int:
        """Make the file world-writable, so that a sandbox can reopen it; return the descriptor."""
        os.fchmod(self._fd, 0o666)  # safe, because no other user can enter the directory
        return self._fd

    def publish(self, image: StoredImage) -> StoredImage:
        """Flush the file and add it to the store; see `blixard.images.blobs.publish.publish`."""
        # First remove the hard link that was kept for resuming. A resumed import would write
        # through that link, and a stored image must never change.
        self.drop_prefix()
        self._resume_state = None
        return publish(self._layout, self.path, self._fd, image, self.writer.manifest)

    def save_prefix(self, saved_prefix: SavedPrefix) -> None:
        """Save the file's prefix so that it survives `discard` and the exit of this process."""
        if self._resume_state is not None:
            self._resume_state.save(self.path, self._fd, saved_prefix)

    def drop_prefix(self) -> None:
        """Undo `save_prefix`."""
        if self._resume_state is not None:
            self._resume_state.drop(self._fd)

    def discard(self) -> None:
        """Close the file and remove its temporary name, if that name still exists."""
        try:
            self.writer.close()
            with suppress(FileNotFoundError):  # the file was renamed over a damaged image
                self.path.unlink()
        finally:
            os.close(self._fd)


def no_saved_prefix_error() -> BlixardError:
    """Return the error for an attempt to resume from a prefix that this node does not have."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "cannot resume the upload because this node does not have the first part of the file: "
        "send the complete file",
        field="offset_bytes",
    )


def remove_stale(directory: Path) -> None:
    """Remove the partial files whose process has died. Blocking; raises OSError."""
    for path in directory.glob("*" + _SUFFIX):
        with (
            suppress(FileNotFoundError),  # the import has ended in the meantime
            closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd,
        ):
            if _try_lock(fd):
                path.unlink()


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
        os.close(fd)  # `remove_stale` deleted the file before it was locked


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
