"""Manages the files that let an image transfer resume after a restart. Blocking; raises OSError.

`arriving/SHA256` is the image file, locked by the process that writes it. `SHA256.map` exists only
after a clean shutdown. The map holds the digest of the image's manifest (the list of its chunk
hashes), followed by a bitmap of the chunks that were durable when the map was written.
`SHA256.manifest` is the compressed manifest. It is saved only if a guest reads the image during the
transfer, so that the guest can keep reading after a restart even if no peer is reachable.
"""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sparse import data_extents
from blixard.fileio.sync import sync_directory
from blixard.images.blobs.errors import free_bytes
from blixard.images.blobs.layout import Layout
from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.manifest import DIGEST_BYTES, Manifest, decompress, digest_bytes
from blixard.model.errors import BlixardError, Code

KEEP_SECONDS = 7 * 86400.0
"""How long an incomplete file is kept after its last write, unless its space is needed earlier."""

ABANDONED_SECONDS = 600.0
"""A transfer counts as abandoned if its file has not been written for this long.

The file then counts as free space, because `evict_unused` can delete it.
"""

_MODE = 0o600


def open_locked(layout: Layout, manifest: Manifest) -> int:
    """Create or reopen an incoming image's file, lock it exclusively and set its length.

    :raises BlixardError: CONFLICT if another transfer is writing the file.
    """
    path = layout.incoming / manifest.sha256
    _make_writable(path)
    while True:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, _MODE)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if is_same_file(path, fd):
                os.ftruncate(fd, manifest.size_bytes)
                return fd
        except BlockingIOError:
            os.close(fd)
            raise BlixardError(
                Code.CONFLICT, f"image {manifest.sha256} is already being received"
            ) from None
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # moved to the store or removed between the open and the lock


def _make_writable(path: Path) -> None:
    """Make an incoming file writable again after a crash.

    A process that dies while adding the file to the store leaves the file read-only.

    If the process had already hard-linked the file into the store, `path` is unlinked instead,
    because a stored image must never change.
    """
    with (
        suppress(FileNotFoundError, BlockingIOError),  # no file, or another transfer has the lock
        closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd,
    ):
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if is_same_file(path, fd):
            if os.fstat(fd).st_nlink > 1:
                path.unlink()
            else:
                os.fchmod(fd, _MODE)


def is_same_file(path: Path, fd: int) -> bool:
    """Return whether `path` still refers to the open file."""
    try:
        return os.path.samestat(os.fstat(fd), path.lstat())
    except FileNotFoundError:
        return False


def recover(layout: Layout, manifest: Manifest, fd: int) -> Bitmap:
    """Return the chunks that the file already contains.

    The map file lists these chunks, and is deleted after reading. Without a valid map, the file's
    data is hashed.
    """
    path = _map_path(layout, manifest.sha256)
    with suppress(FileNotFoundError, BlixardError):
        data = path.read_bytes()
        path.unlink()
        if data[:DIGEST_BYTES] == digest_bytes(manifest.digest):
            return Bitmap.decode(data[DIGEST_BYTES:], manifest.count)
    return _rehash_chunks(manifest, fd)


def _rehash_chunks(manifest: Manifest, fd: int) -> Bitmap:
    present, chunk_bytes = Bitmap(manifest.count), manifest.chunk_bytes
    for start, stop in data_extents(fd, manifest.size_bytes):
        for index in range(start // chunk_bytes, -(-stop // chunk_bytes)):
            if index not in present and manifest.matches(
                index, os.pread(fd, chunk_bytes, index * chunk_bytes)
            ):
                present.add(index)
    return present


def save_progress(layout: Layout, manifest: Manifest, fd: int, done: Bitmap) -> None:
    """Flush the file and write its map, so that a later transfer can resume without hashing."""
    os.fdatasync(fd)
    path, temporary = _map_path(layout, manifest.sha256), _new_map_path(layout, manifest.sha256)
    with temporary.open("wb") as file:
        file.write(digest_bytes(manifest.digest) + done.encode())
        file.flush()
        os.fdatasync(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent)


def save_manifest(layout: Layout, manifest: Manifest) -> None:
    """Write the manifest. The file is not synced, because `load_manifest` verifies it."""
    _manifest_path(layout, manifest.sha256).write_bytes(manifest.compressed)


def load_manifest(layout: Layout, sha256: str, size_bytes: int, digest: str) -> Manifest | None:
    """Return the saved manifest if it is intact and has this digest; otherwise None."""
    try:
        manifest = decompress(_manifest_path(layout, sha256).read_bytes(), digest, size_bytes)
    except (OSError, BlixardError):
        return None
    return manifest if (manifest.sha256, manifest.size_bytes) == (sha256, size_bytes) else None


def remove(layout: Layout, sha256: str) -> None:
    """Remove a file, its map and its manifest from `arriving/`."""
    for path in (
        _map_path(layout, sha256), _new_map_path(layout, sha256), _manifest_path(layout, sha256),
        layout.incoming / sha256,
    ):  # fmt: skip
        with suppress(FileNotFoundError):
            path.unlink()


def remove_expired(layout: Layout, now: float) -> None:
    """Remove the unlocked files that have not been written for `KEEP_SECONDS`.

    ``now`` is in Unix seconds.
    """
    for changed_at, path in _files(layout):
        if now - changed_at >= KEEP_SECONDS:
            _remove_unused(layout, path)


def evict_unused(layout: Layout, needed_bytes: int) -> None:
    """Remove unlocked files, oldest first, until `needed_bytes` are free on the disk."""
    for _, path in _files(layout):
        if free_bytes(layout.root) >= needed_bytes:
            return
        _remove_unused(layout, path)


def measure(layout: Layout, now: float) -> tuple[int, int]:
    """Return the disk usage of active transfers and of abandoned transfers, in bytes."""
    active_bytes, abandoned_bytes = 0, 0
    for changed_at, path in _files(layout):
        with suppress(FileNotFoundError):
            file_stat = path.stat()
            allocated = file_stat.st_blocks * 512
            if file_stat.st_nlink > 1:
                continue  # already linked into the store, so counted as a stored image
            if now - changed_at < ABANDONED_SECONDS:
                active_bytes += allocated
            else:
                abandoned_bytes += allocated
    return active_bytes, abandoned_bytes


def _files(layout: Layout) -> list[tuple[float, Path]]:
    """Return the modification time (Unix seconds) and path of each incoming file, oldest first.

    A process may die after linking a file into the store, but before unlinking it from `arriving/`.
    The returned time of such a leftover file is 0, so that it sorts first.
    """
    files = []
    for path in layout.incoming.iterdir():
        with suppress(FileNotFoundError):  # moved to the store meanwhile
            if not path.suffix:
                file_stat = path.stat()
                files.append((file_stat.st_mtime if file_stat.st_nlink == 1 else 0.0, path))
    return sorted(files)


def _remove_unused(layout: Layout, path: Path) -> None:
    """Remove an incoming file unless a transfer has locked it."""
    # A transfer may have completed the file and moved it to the store in the meantime, or may still
    # have the lock.
    with (
        suppress(FileNotFoundError, BlockingIOError),
        closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd,
    ):
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        remove(layout, path.name)


def _map_path(layout: Layout, sha256: str) -> Path:
    return layout.incoming / f"{sha256}.map"


def _manifest_path(layout: Layout, sha256: str) -> Path:
    return layout.incoming / f"{sha256}.manifest"


def _new_map_path(layout: Layout, sha256: str) -> Path:
    return layout.incoming / f"{sha256}.new"
