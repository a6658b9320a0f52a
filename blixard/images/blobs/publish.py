"""Adds a complete, verified file to the image store. Blocking; raises OSError.

An image's manifest lists the digests of the image's chunks.
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from blixard.fileio.sync import sync_directory
from blixard.images.blobs import manifests
from blixard.images.blobs.layout import (
    DIRECTORY_MODE,
    IMAGE_MODE,
    Layout,
    make_directory,
    set_marker,
)
from blixard.images.blobs.repair import repair_in_place
from blixard.images.blobs.stored import StoredImage, describe
from blixard.images.formats.manifest import Manifest
from blixard.model.errors import BlixardError


def publish(
    layout: Layout, path: Path, fd: int, image: StoredImage, manifest: Manifest
) -> StoredImage:
    """Flush a file, save its manifest, and hard-link the file into the store. Return the image.

    If the store already has the image, the existing file is kept, because running VMs may have that
    file open, and `ImageStore.hold` may have locked it. This function uses a hard link because a
    rename would replace the existing file. If the existing file is damaged, it is repaired in place
    from the new file, and replaced only if the repair fails. The file that marks the image as
    damaged is removed after the correct file is durable, so a crash never leaves a damaged image
    unmarked.

    :param path: the file's temporary name, on the same file system. The caller removes that name.
    """
    target = layout.image(image.sha256)
    os.fchmod(fd, IMAGE_MODE)
    os.fsync(fd)
    if not target.parent.exists():
        make_directory(target.parent, DIRECTORY_MODE)
    manifests.save(layout, manifest)
    try:
        while not _link(layout, path, fd, image):
            pass  # the existing image was deleted concurrently
        sync_directory(target.parent)
    except OSError:
        if not target.exists():
            manifests.remove(layout, image.sha256)
        raise
    set_marker(layout.damage_marker(image.sha256), False)
    return msgspec.structs.replace(image, manifest_digest=manifest.digest)


def _link(layout: Layout, path: Path, fd: int, image: StoredImage) -> bool:
    """Link or repair the image; return False if the caller must retry."""
    target, damage_marker = layout.image(image.sha256), layout.damage_marker(image.sha256)
    try:
        target.hardlink_to(path)
    except FileExistsError:
        try:
            matches = not damage_marker.exists() and _matches(target, image)
        except FileNotFoundError:
            return False
        if not matches:
            set_marker(damage_marker, True)
            if not repair_in_place(target, fd, image.sha256):
                path.replace(target)
    return True


def _matches(path: Path, image: StoredImage) -> bool:
    """Return whether the file has the image's size and format. The file is not hashed."""
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        existing = describe(fd, image.sha256)
    except BlixardError:  # the header is corrupt
        return False
    finally:
        os.close(fd)
    return (existing.size_bytes, existing.format, existing.virtual_size_bytes) == (
        image.size_bytes,
        image.format,
        image.virtual_size_bytes,
    )
