"""Opens a stored image for serving to other nodes."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from blixard.images.blobs import manifests
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.layout import Layout
from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.manifest import HashKind, Manifest
from blixard.model.errors import BlixardError, Code


class ServedImage:
    """A complete image with the same read interface as `IncomingImage`; see `open_stored`."""

    def __init__(self, manifest: Manifest, fd: int) -> None:
        self.manifest = manifest
        self._fd = fd

    def missing(self) -> Bitmap:
        """Return an empty bitmap, because no chunk is missing."""
        return Bitmap(self.manifest.count)

    def has(self, index: int) -> bool:
        """Return whether `index` is a valid chunk index."""
        return 0 <= index < self.manifest.count

    def chunk(self, index: int) -> bytes:
        """Read a chunk without verifying it.

        :raises OSError: on a disk error.
        """
        return os.pread(self._fd, self.manifest.length(index), index * self.manifest.chunk_bytes)

    def fileno(self) -> int:
        """Return the read-only descriptor, which is valid until `close`."""
        return self._fd

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)


def open_stored(
    root: Path, sha256: str, kinds: Sequence[HashKind] = tuple(HashKind)
) -> ServedImage:
    """Open an image for serving. The image is not locked and may be deleted while it is open.

    An image's manifest lists the digests of the image's chunks. `kinds` lists the hash algorithms
    that the caller accepts for these digests. If no stored manifest uses one of them, a manifest is
    computed with the first algorithm, which requires reading the entire image.

    :param root: the directory of the image store.
    :raises BlixardError: INVALID_ARGUMENT, field ``sha256``; NOT_FOUND; FAILED_PRECONDITION if
        the image is damaged; INTERNAL.
    """
    layout = Layout(root)
    path, damage_marker = layout.image(sha256), layout.damage_marker(sha256)
    with storage_errors(root, f"read image {sha256}"):
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except FileNotFoundError:
            raise BlixardError(Code.NOT_FOUND, f"image {sha256} is not in {root}") from None
        try:
            if damage_marker.exists():
                raise BlixardError(Code.FAILED_PRECONDITION, f"image {sha256} is damaged")
            manifest = manifests.load(layout, sha256, kinds)
            if manifest is None:
                manifest = manifests.compute(fd, sha256, kinds[0])
                manifests.save(layout, manifest)
            return ServedImage(manifest, fd)
        except BaseException:
            os.close(fd)
            raise
