"""An image in the store, and its facts read back from the file itself."""

from __future__ import annotations

import logging
import os
from pathlib import Path

import msgspec
from msgspec.structs import replace

from blixard.images import manifests
from blixard.images.formats import HEADER_BYTES, MAX_VIRTUAL_SIZE_BYTES, probe
from blixard.images.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat, SourceFile

_log = logging.getLogger(__name__)


class StoredImage(msgspec.Struct, frozen=True, kw_only=True):
    """One image of the store.

    :param size_bytes: the file's length, holes included; what its SHA-256 covers.
    :param allocated_bytes: what the file takes on disk.
    :param virtual_size_bytes: the disk that a guest sees.
    :param manifest_digest: of the manifest beside it; '' where it has none yet.
    :param source: what the import that gives this has made it of; the store keeps no note of it.
    """

    sha256: str
    size_bytes: int
    allocated_bytes: int
    format: ImageFormat
    virtual_size_bytes: int
    manifest_digest: str = ""
    source: SourceFile | None = None


def describe(
    fd: int,
    sha256: str,
    *,
    declared_format: str = "",
    max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
) -> StoredImage:
    """The facts of an open image file whose content has the given hash.

    :raises BlixardError: INVALID_ARGUMENT as `probe` does.
    :raises OSError: when the file cannot be read.
    """
    facts = os.fstat(fd)
    format_facts = probe(
        os.pread(fd, HEADER_BYTES, 0),
        facts.st_size,
        declared=declared_format,
        max_virtual_size_bytes=max_virtual_size_bytes,
    )
    return StoredImage(
        sha256=sha256,
        size_bytes=facts.st_size,
        allocated_bytes=facts.st_blocks * 512,
        format=format_facts.format,
        virtual_size_bytes=format_facts.virtual_size_bytes,
    )


def read_all(layout: Layout) -> tuple[StoredImage, ...]:
    """Every image of a store, ordered by hash; a damaged one is logged and left out.

    Blocking; raises OSError.
    """
    images = []
    for path in layout.find_images():
        try:
            image = read(layout, path)
        except BlixardError as error:
            _log.error("image left out of the list: %s", error)
            continue
        if image is not None:
            images.append(image)
    return tuple(images)


def read(layout: Layout, path: Path) -> StoredImage | None:
    """The facts of the image at a path, or None where there is none. Blocking; raises OSError.

    :raises BlixardError: INTERNAL when it is damaged.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        image = describe(fd, path.name)
        return replace(image, manifest_digest=manifests.digest_of(layout, path.name))
    except BlixardError as error:
        # What was checked when it was stored no longer holds: the disk's fault, not a caller's.
        message = f"the stored image {path} is damaged: {error.message}"
        raise BlixardError(Code.INTERNAL, message) from error
    finally:
        os.close(fd)
