"""Syncs files and directories to disk. Every fsync failure except a full disk is fatal."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.consensus.storage.files import (
    DIRECTORY_MODE,
    FILE_MODE,
    TEMPORARY_SUFFIX,
    StorageError,
    disk_full_error,
    is_disk_full,
)
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code


@contextmanager
def _fatal_unless_full(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if is_disk_full(error):
            raise
        raise StorageError(f"{path}: failed to sync: {error}") from error


def sync_file(fd: int, path: Path) -> None:
    """Make a file durable.

    Raises OSError if the disk is full, and `StorageError` for any other failure.
    """
    with _fatal_unless_full(path):
        os.fsync(fd)


def sync_data(fd: int, path: Path) -> None:
    """Make a file's content durable. Raises the same errors as `sync_file`."""
    with _fatal_unless_full(path):
        os.fdatasync(fd)


def sync_directory_entries(directory: Path) -> None:
    """Make the entries of ``directory`` durable. Raises the same errors as `sync_file`."""
    with _fatal_unless_full(directory):
        sync_directory(directory)


def make_directory(directory: Path) -> None:
    """Durably create ``directory`` and its missing parents, accessible only to the owner.

    Raises OSError if creation fails, and `StorageError` if a sync fails for a reason other than a
    full disk.
    """
    missing: list[Path] = []
    current = directory
    while not current.is_dir():
        missing.append(current)
        current = current.parent
    for path in reversed(missing):
        path.mkdir(mode=DIRECTORY_MODE, exist_ok=True)
        sync_directory_entries(path.parent)


@contextmanager
def atomic_write(path: Path) -> Iterator[int]:
    """Yield the descriptor of a temporary file that atomically and durably replaces ``path``.

    If the ``with`` block raises, or the file sync or the rename fails, the temporary file is
    removed and ``path`` is unchanged. If only the directory sync fails, the new file is in place
    but may not survive a power loss. Raises OSError if writing fails, and `StorageError` if a sync
    fails for a reason other than a full disk.
    """
    temporary = path.with_name(path.name + TEMPORARY_SUFFIX)
    try:
        fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, FILE_MODE)
        try:
            yield fd
            sync_file(fd, temporary)
        finally:
            os.close(fd)
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_directory_entries(path.parent)


@contextmanager
def translate_write_errors(directory: Path) -> Iterator[None]:
    """Convert an OSError into UNAVAILABLE: the write failed, but existing data is intact."""
    try:
        yield
    except OSError as error:
        if is_disk_full(error):
            raise disk_full_error(directory, error) from error
        raise BlixardError(
            Code.UNAVAILABLE,
            f"failed to write to {directory}: {error}; fix the cause and try again",
            retry_after=1.0,
        ) from error
