"""Repairs a damaged image in place, while guests may have the file open. Blocking.

Running guests keep the old inode open, so they would see a replacement file only at their next
start. The damaged blocks are therefore overwritten from a verified copy. During the repair, a guest
reads either the same bytes as before or the correct bytes.
"""

from __future__ import annotations

import os
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sparse import write_all
from blixard.images.blobs.layout import IMAGE_MODE
from blixard.images.blobs.verify import FileHasher

BLOCK_BYTES = 1 << 16


def repair_in_place(path: Path, source: int, sha256: str) -> bool:
    """Repair a damaged image; return False if the disk fails to write or read back the data.

    :param path: the image, which stays marked as damaged during the repair.
    :param source: an open file with the correct, verified content.
    """
    try:
        fd = _open_for_writing(path)
    except OSError:
        return False
    try:
        size = os.fstat(source).st_size
        os.ftruncate(fd, size)
        for offset in range(0, size, BLOCK_BYTES):
            expected = os.pread(source, BLOCK_BYTES, offset)
            if _read(fd, offset, len(expected)) != expected:
                write_all(fd, memoryview(expected), offset)
        os.fsync(fd)
        hasher = FileHasher(fd)
        while hasher.step():
            pass
        return hasher.hexdigest() == sha256
    except OSError:
        return False
    finally:
        os.fchmod(fd, IMAGE_MODE)
        os.close(fd)


def _open_for_writing(path: Path) -> int:
    """Open the read-only image file for writing.

    The file is made writable first, because the process may lack CAP_DAC_OVERRIDE.
    """
    with closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd:
        os.fchmod(fd, 0o644)
        try:
            return os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:
            os.fchmod(fd, IMAGE_MODE)
            raise


def _read(fd: int, offset: int, length: int) -> bytes | None:
    """Read a range of the file; return None on a read error."""
    try:
        return os.pread(fd, length, offset)
    except OSError:
        return None
