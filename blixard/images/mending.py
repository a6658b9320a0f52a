"""A damaged image gets its own bytes back, under the guests that have it open. Blocking.

Their disks lie on the very file: another one in its place would reach them at their next start. So
what differs is written over it, from a copy whose hash is right. Every byte that a guest reads
meanwhile is the one that it would have got anyway, or the right one.
"""

from __future__ import annotations

import os
from pathlib import Path

from blixard.images.holes import write_all
from blixard.images.layout import IMAGE_MODE
from blixard.images.verifying import Rehash

BLOCK_BYTES = 1 << 16


def mend(path: Path, source: int, sha256: str) -> bool:
    """Make a damaged image whole; False where its disk does not take the bytes, or give them back.

    :param path: the image, which is marked as damaged until after this.
    :param source: an open file with the very content, hashed.
    """
    try:
        fd = _open(path)
    except OSError:
        return False
    try:
        size = os.fstat(source).st_size
        os.ftruncate(fd, size)
        for offset in range(0, size, BLOCK_BYTES):
            right = os.pread(source, BLOCK_BYTES, offset)
            if _read(fd, offset, len(right)) != right:
                write_all(fd, memoryview(right), offset)
        os.fsync(fd)
        work = Rehash(fd)
        while work.step():
            pass
        return work.hexdigest() == sha256
    except OSError:
        return False
    finally:
        os.fchmod(fd, IMAGE_MODE)
        os.close(fd)


def _open(path: Path) -> int:
    """The file to write to. Without any capability its owner needs the right to do so first."""
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        os.fchmod(fd, 0o644)
        try:
            return os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:
            os.fchmod(fd, IMAGE_MODE)
            raise
    finally:
        os.close(fd)


def _read(fd: int, offset: int, length: int) -> bytes | None:
    """What the file has there; None where the disk does not give it."""
    try:
        return os.pread(fd, length, offset)
    except OSError:
        return None
