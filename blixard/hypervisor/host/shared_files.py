"""Creates a hard link to a disk file, or replaces a hard link with a copy.

Every function blocks.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

from blixard.fileio.sparse import data_extents, write_all
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, partial_path

_COPY_BYTES = 4 << 20


def link_or_copy(source: Path, destination: Path) -> None:
    """Durably replace `destination` with a hard link to `source`.

    If the two paths are on different file systems, the file is copied instead.
    """
    destination.unlink(missing_ok=True)
    try:
        os.link(source, destination)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        _copy(source, destination)
    sync_directory(destination.parent)


def unshare(path: Path) -> None:
    """Replace a file that has other hard links with a copy, so that a write affects only `path`."""
    if path.stat().st_nlink > 1:
        _copy(path, path)


def _copy(source: Path, destination: Path) -> None:
    partial = partial_path(destination)
    try:
        partial.touch(PRIVATE_MODE)
        with source.open("rb") as old, partial.open("wb") as new:
            size = os.fstat(old.fileno()).st_size
            new.truncate(size)
            for start, end in data_extents(old.fileno(), size):
                for offset in range(start, end, _COPY_BYTES):
                    data = os.pread(old.fileno(), min(_COPY_BYTES, end - offset), offset)
                    write_all(new.fileno(), data, offset)
        commit_partial(destination)
    finally:
        partial.unlink(missing_ok=True)
