"""A stored image as other nodes read it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from blixard.images import manifests
from blixard.images.bitmap import Bitmap
from blixard.images.failures import storage_errors
from blixard.images.layout import Layout
from blixard.images.manifest import Kind, Manifest
from blixard.model.errors import BlixardError, Code


class Stored:
    """A complete image: what `Arriving` is to its readers. Made by `open_stored`."""

    def __init__(self, manifest: Manifest, fd: int) -> None:
        self.manifest = manifest
        self._fd = fd

    def missing(self) -> Bitmap:
        """No chunk."""
        return Bitmap(self.manifest.count)

    def has(self, index: int) -> bool:
        """Whether there is such a chunk."""
        return 0 <= index < self.manifest.count

    def chunk(self, index: int) -> bytes:
        """The bytes of a chunk, as the disk has them now. :raises OSError: from it."""
        return os.pread(self._fd, self.manifest.length(index), index * self.manifest.chunk_bytes)

    def fileno(self) -> int:
        """The file, to be read; open until `close`."""
        return self._fd

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)


def open_stored(root: Path, sha256: str, kinds: Sequence[Kind] = tuple(Kind)) -> Stored:
    """Open an image to give it to others; it may be deleted meanwhile.

    One that has no manifest of these kinds gets the first, which takes as long as reading it whole.

    :param root: the directory of the image store.
    :raises BlixardError: INVALID_ARGUMENT, field ``sha256``; NOT_FOUND; FAILED_PRECONDITION when
        it is damaged; INTERNAL.
    """
    layout = Layout(root)
    path, mark = layout.image(sha256), layout.damage_mark(sha256)
    with storage_errors(root, f"read image {sha256}"):
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except FileNotFoundError:
            raise BlixardError(Code.NOT_FOUND, f"image {sha256} is not in {root}") from None
        try:
            if mark.exists():
                raise BlixardError(Code.FAILED_PRECONDITION, f"image {sha256} is damaged")
            manifest = manifests.load(layout, sha256, kinds)
            if manifest is None:
                manifest = manifests.make(fd, sha256, kinds[0])
                manifests.save(layout, manifest)
            return Stored(manifest, fd)
        except BaseException:
            os.close(fd)
            raise
