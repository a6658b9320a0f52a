"""The files of an image that arrives, between two processes. Blocking; raises OSError.

`arriving/SHA256` is the file itself, locked by who fills it. `SHA256.map` is there after an end in
order alone: the manifest's digest, then the chunks whose bytes were durable before it was written.
"""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from blixard.images.bitmap import Bitmap
from blixard.images.extents import data_extents
from blixard.images.failures import free_bytes
from blixard.images.layout import Layout, sync_directory
from blixard.images.manifest import DIGEST_BYTES, Manifest, digest_bytes
from blixard.model.errors import BlixardError, Code

KEEP_SECONDS = 7 * 86400.0
"""How long what nobody goes on with is kept, if there is room."""

RESTING_SECONDS = 600.0
"""Nothing was written for so long: it counts as free, since it goes when room is needed."""

_MODE = 0o600


def open_locked(layout: Layout, manifest: Manifest) -> int:
    """The file of an image, new or as it was left, of the right length, for this process alone.

    :raises BlixardError: CONFLICT when another one is filling it.
    """
    path = layout.arriving / manifest.sha256
    _take_back(path)
    while True:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, _MODE)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if is_at(path, fd):
                os.ftruncate(fd, manifest.size_bytes)
                return fd
        except BlockingIOError:
            os.close(fd)
            raise BlixardError(
                Code.CONFLICT, f"image {manifest.sha256} is arriving already"
            ) from None
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # published or removed between the open and the lock


def _take_back(path: Path) -> None:
    """Make a file writable that was about to become an image when its process ended.

    One that is an image already, under its other name, is never to be changed: it loses this name.
    """
    with suppress(FileNotFoundError, BlockingIOError):  # there is none; somebody is filling it
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if is_at(path, fd):
                if os.fstat(fd).st_nlink > 1:
                    path.unlink()
                else:
                    os.fchmod(fd, _MODE)
        finally:
            os.close(fd)


def is_at(path: Path, fd: int) -> bool:
    """Whether an open file still has this name."""
    try:
        return os.path.samestat(os.fstat(fd), path.lstat())
    except FileNotFoundError:
        return False


def recover(layout: Layout, manifest: Manifest, fd: int) -> Bitmap:
    """The chunks that a file holds already, none of them zeros."""
    path = _map_path(layout, manifest.sha256)
    with suppress(FileNotFoundError, BlixardError):
        data = path.read_bytes()
        path.unlink()
        if data[:DIGEST_BYTES] == digest_bytes(manifest.digest):
            return Bitmap.decode(data[DIGEST_BYTES:], manifest.count)
    return _hashed_again(manifest, fd)


def _hashed_again(manifest: Manifest, fd: int) -> Bitmap:
    found, chunk_bytes = Bitmap(manifest.count), manifest.chunk_bytes
    for start, stop in data_extents(fd, manifest.size_bytes):
        for index in range(start // chunk_bytes, -(-stop // chunk_bytes)):
            if index not in found and manifest.matches(
                index, os.pread(fd, chunk_bytes, index * chunk_bytes)
            ):
                found.add(index)
    return found


def keep(layout: Layout, manifest: Manifest, fd: int, done: Bitmap) -> None:
    """Leave a file to whoever goes on with it, after an end in order."""
    os.fdatasync(fd)
    path, written = _map_path(layout, manifest.sha256), _new_map_path(layout, manifest.sha256)
    with written.open("wb") as file:
        file.write(digest_bytes(manifest.digest) + done.encode())
        file.flush()
        os.fdatasync(file.fileno())
    written.replace(path)
    sync_directory(path.parent)


def remove(layout: Layout, sha256: str) -> None:
    """Remove the file's name here, and its map."""
    for path in (
        _map_path(layout, sha256), _new_map_path(layout, sha256), layout.arriving / sha256,
    ):  # fmt: skip
        with suppress(FileNotFoundError):
            path.unlink()


def remove_old(layout: Layout, now: float) -> None:
    """Remove what nobody has gone on with for `KEEP_SECONDS` before ``now`` (Unix seconds)."""
    for changed_at, path in _files(layout):
        if now - changed_at >= KEEP_SECONDS:
            _remove_unused(layout, path)


def make_room(layout: Layout, needed_bytes: int) -> None:
    """Remove what nobody goes on with, the oldest first, until so much is free on the disk."""
    for _, path in _files(layout):
        if free_bytes(layout.root) >= needed_bytes:
            return
        _remove_unused(layout, path)


def measure(layout: Layout, now: float) -> tuple[int, int]:
    """What the files of transfers under way take on disk, and those that `make_room` may remove."""
    going, left = 0, 0
    for changed_at, path in _files(layout):
        with suppress(FileNotFoundError):
            facts = path.stat()
            allocated = facts.st_blocks * 512
            if facts.st_nlink > 1:
                continue  # it counts as the image that it is
            if now - changed_at < RESTING_SECONDS:
                going += allocated
            else:
                left += allocated
    return going, left


def _files(layout: Layout) -> list[tuple[float, Path]]:
    """When each image that arrives or did was last written to (Unix seconds), the oldest first.

    What is an image already, and was not removed here since its process ended, comes before all.
    """
    found = []
    for path in layout.arriving.iterdir():
        with suppress(FileNotFoundError):  # published meanwhile
            if not path.suffix:
                facts = path.stat()
                found.append((facts.st_mtime if facts.st_nlink == 1 else 0.0, path))
    return sorted(found)


def _remove_unused(layout: Layout, path: Path) -> None:
    """Remove an image that has begun to arrive, unless somebody is filling it."""
    with suppress(FileNotFoundError):  # gone on with meanwhile, and published
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            remove(layout, path.name)
        except BlockingIOError:
            pass
        finally:
            os.close(fd)


def _map_path(layout: Layout, sha256: str) -> Path:
    return layout.arriving / f"{sha256}.map"


def _new_map_path(layout: Layout, sha256: str) -> Path:
    return layout.arriving / f"{sha256}.new"
