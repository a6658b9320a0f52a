"""Reads and writes the copies of images in a directory pool. Functions block, and raise OSError.

No disk refers to such a copy. A node reads the copy only if no node has the image any more.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from threading import Event

from blixard.fileio.sparse import data_extents, write_all
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import PRIVATE_MODE, make_directory
from blixard.hypervisor.host.layout import Layout

_SHA256 = re.compile(r"[0-9a-f]{64}")
_COPY_BYTES = 4 << 20
_SYNC_BYTES = 64 << 20
"""Limits the unwritten data, behind which the flushes of the pool's guests would wait."""


def list_copies(pool: Layout) -> set[str]:
    """Return the SHA-256 of each complete copy."""
    return {path.name for path in pool.images.glob("*") if _SHA256.fullmatch(path.name)}


def store_copy(source: Path, pool: Layout, sha256: str, node: str, stop: Event) -> None:
    """Durably copy an image into a pool. Once `stop` is set, return without a copy."""
    make_directory(pool.images)
    partial = _partial_path(pool, node)
    try:
        partial.touch(PRIVATE_MODE)  # An image can be a tenant's imported disk.
        with source.open("rb") as old, partial.open("wb") as new:
            if not _copy_data(old.fileno(), new.fileno(), stop):
                return
        partial.rename(pool.image(sha256))
        sync_directory(pool.images)
    finally:
        partial.unlink(missing_ok=True)


def link_copies(source: Layout, pool: Layout, images: Collection[str]) -> None:
    """Give a pool the copies that another pool's directory on the same file system has."""
    make_directory(pool.images)
    for sha256 in images:
        if (copy := source.image(sha256)).exists() and not pool.image(sha256).exists():
            try:
                os.link(copy, pool.image(sha256))
            except OSError:  # The file system has no hard links.
                copy.rename(pool.image(sha256))
    sync_directory(pool.images)


def remove_partial_copy(pool: Layout, node: str) -> None:
    """Remove what a crash during `store_copy` has left."""
    if (partial := _partial_path(pool, node)).exists():
        partial.unlink()


def described_images(pool: Layout) -> set[str]:
    """Return each SHA-256 that occurs in the pool's descriptions, including unverified ones."""
    found: set[str] = set()
    for path in pool.descriptions.glob("*.json"):
        with suppress(FileNotFoundError):
            found.update(_SHA256.findall(path.read_text(errors="replace")))
    return found


def remove_copies(pool: Layout, images: Collection[str]) -> None:
    """Remove the copies of images."""
    for sha256 in images:
        pool.image(sha256).unlink(missing_ok=True)


def _partial_path(pool: Layout, node: str) -> Path:
    return pool.images / f"{node}.partial"


def _copy_data(source: int, target: int, stop: Event) -> bool:
    size, unsynced_bytes = os.fstat(source).st_size, 0
    os.ftruncate(target, size)
    for start, end in data_extents(source, size):
        for offset in range(start, end, _COPY_BYTES):
            if stop.is_set():
                return False
            data = os.pread(source, min(_COPY_BYTES, end - offset), offset)
            write_all(target, data, offset)
            if (unsynced_bytes := unsynced_bytes + len(data)) >= _SYNC_BYTES:
                os.fdatasync(target)
                unsynced_bytes = 0
    os.fsync(target)
    return True
