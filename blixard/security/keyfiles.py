"""Writes key files atomically and durably, and rejects key files that other users can read.

A file or directory is created under a temporary name, flushed to disk and renamed. A process that
is killed in between leaves only the temporary name, which ``remove_temporary_files`` removes at the
next start.
"""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Mapping
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code

_TEMPORARY_PREFIX = ".blixard-key-"
_PRIVATE_MODE = 0o600


def remove_temporary_files(directory: Path) -> None:
    """Remove temporary files left by killed writers. The caller must be the only writer."""
    for entry in directory.iterdir():
        if entry.name.startswith(_TEMPORARY_PREFIX):
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()


def write(path: Path, data: bytes) -> None:
    """Write or replace a file of mode 0600, durable on return."""
    descriptor, name = tempfile.mkstemp(prefix=_TEMPORARY_PREFIX, dir=path.parent)
    temporary = Path(name)
    try:
        _write_and_sync(descriptor, data)
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def create_directory(path: Path, files: Mapping[str, bytes]) -> None:
    """Create a directory of mode 0700 with files of mode 0600, all at once and durable on return.

    An empty directory of that name is replaced.

    :raises OSError: on a file error, or if the directory exists and is not empty.
    """
    temporary = Path(tempfile.mkdtemp(prefix=_TEMPORARY_PREFIX, dir=path.parent))
    try:
        for name, data in files.items():
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            _write_and_sync(os.open(temporary / name, flags, _PRIVATE_MODE), data)
        sync_directory(temporary)
        temporary.replace(path)
    except BaseException:
        shutil.rmtree(temporary)
        raise
    sync_directory(path.parent)


def read_private(path: Path) -> bytes:
    """Read a private key file.

    :raises BlixardError: FAILED_PRECONDITION if anyone but the owner has access to the file.
    :raises FileNotFoundError: if the file does not exist.
    """
    with path.open("rb") as file:
        mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
        if mode & 0o077:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{path} contains a private key and has mode {mode:04o}, but must be readable "
                f"only by its owner; if no other user has read the key, run chmod 600 {path}",
            )
        return file.read()


def _write_and_sync(descriptor: int, data: bytes) -> None:
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
