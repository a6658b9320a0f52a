"""Keeps the data of an interrupted import so that it can be resumed. Blocking; raises OSError.

The import's temporary file is hard-linked into the image store's `arriving/` directory, so the data
remains after the temporary file is unlinked. Like the other files in that directory, the link is
deleted when it is too old or its space is needed; see `blixard.images.blobs.incoming_files`. The
part of the file that has been flushed to disk is called the prefix. A metadata file next to the
link records the length and hash of the prefix.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
from contextlib import suppress
from pathlib import Path

import msgspec

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sync import sync_directory
from blixard.images.blobs import incoming_files
from blixard.images.blobs.layout import Layout

SAVE_INTERVAL_BYTES = 256 << 20
"""The interval between saves: the most data that a daemon crash or host failure can lose."""


class SavedPrefix(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the saved prefix of a file.

    :param sha256: the hash of the first `size_bytes` bytes.
    :param total_bytes: the length of the complete file, if known.
    :param etag: the server's version identifier for the file, or ''.
    """

    size_bytes: int
    sha256: str
    total_bytes: int | None = None
    etag: str = ""


class ResumeState:
    """The saved resume data of one import.

    :param key: identifies the importing user and the source.
    """

    def __init__(self, layout: Layout, key: str) -> None:
        self._layout = layout
        digest = hashlib.sha256(key.encode(errors="replace")).hexdigest()
        self._path = layout.incoming / f"import-{digest}"
        self._metadata_path = self._path.with_suffix(".map")

    def load(self) -> SavedPrefix | None:
        """Return the saved prefix, or None if there is nothing to resume."""
        with suppress(FileNotFoundError, msgspec.MsgspecError):
            saved = msgspec.json.decode(self._metadata_path.read_bytes(), type=SavedPrefix)
            file_stat = self._path.stat()
            if file_stat.st_nlink == 1 and file_stat.st_size >= saved.size_bytes:
                return saved
        return None

    def restore(self, saved_prefix: SavedPrefix, partial: Path) -> int | None:
        """Hard-link the saved file to the path `partial`, and return a descriptor for the file.

        Return None if the saved prefix is no longer available.
        """
        try:
            fd = os.open(self._path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        except (FileNotFoundError, PermissionError):
            return None
        with closing_fd(fd), suppress(BlockingIOError, FileNotFoundError):
            # The errors mean that another import took the file first.
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if self.load() == saved_prefix and self._is_saved_file(fd):
                partial.hardlink_to(self._path)
                fcntl.flock(fd, fcntl.LOCK_SH)
                os.ftruncate(fd, saved_prefix.size_bytes)
                return os.dup(fd)
        return None

    def save(self, partial: Path, fd: int, saved_prefix: SavedPrefix) -> None:
        """Durably save the prefix of a partial file, unless another import uses the same key."""
        os.fchmod(fd, 0o600)
        os.fdatasync(fd)
        with suppress(FileExistsError):
            self._path.hardlink_to(partial)
        if self._is_saved_file(fd):
            temporary = self._path.with_suffix(".new")
            temporary.write_bytes(msgspec.json.encode(saved_prefix))  # `load` ignores a torn file
            temporary.replace(self._metadata_path)
            sync_directory(self._path.parent)

    def drop(self, fd: int | None = None) -> None:
        """Delete the saved data. If `fd` is given, do so only if `fd` is the saved file."""
        if fd is None or self._is_saved_file(fd):
            incoming_files.remove(self._layout, self._path.name)

    def _is_saved_file(self, fd: int) -> bool:
        return incoming_files.is_same_file(self._path, fd)
