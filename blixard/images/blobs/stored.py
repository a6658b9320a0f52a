"""Reads the metadata of a stored image from the image file."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec
from msgspec.structs import replace

from blixard.images.blobs import manifests
from blixard.images.blobs.layout import Layout
from blixard.images.formats.detect import HEADER_BYTES, MAX_VIRTUAL_SIZE_BYTES, probe
from blixard.model.errors import BlixardError, Code
from blixard.model.image import EMPTY_BASE_SHA256, ImageFormat, SourceFile

# The identifier in a disc's first volume descriptor: ISO 9660 (ECMA-119), or UDF alone (ECMA-167).
_DISC_IDENTIFIERS = (b"CD001", b"BEA01")
_DISC_IDENTIFIER_OFFSET = 16 * 2048 + 1


class StoredImage(msgspec.Struct, frozen=True, kw_only=True):
    """One image of the store.

    :param size_bytes: the file's length, including holes. The SHA-256 covers the holes too.
    :param allocated_bytes: the disk space that the file uses.
    :param virtual_size_bytes: the size of the disk that a guest sees.
    :param manifest_digest: the digest of the image's manifest (its list of chunk hashes), or '' if
        there is none yet.
    :param source: the file that the image was made from. Only an import's result has this field;
        the store does not persist it.
    """

    sha256: str
    size_bytes: int
    allocated_bytes: int
    format: ImageFormat
    virtual_size_bytes: int
    manifest_digest: str = ""
    source: SourceFile | None = None
    is_iso: bool = False


def describe(
    fd: int,
    sha256: str,
    *,
    declared_format: str = "",
    max_virtual_size_bytes: int = MAX_VIRTUAL_SIZE_BYTES,
) -> StoredImage:
    """Validate an open image file with the given hash, and return its metadata.

    :raises BlixardError: INVALID_ARGUMENT if the file is not an acceptable raw or qcow2 image.
    :raises OSError: when the file cannot be read.
    """
    file_stat = os.fstat(fd)
    format_info = probe(
        os.pread(fd, HEADER_BYTES, 0),
        file_stat.st_size,
        declared=declared_format,
        max_virtual_size_bytes=max_virtual_size_bytes,
    )
    return StoredImage(
        sha256=sha256,
        size_bytes=file_stat.st_size,
        allocated_bytes=file_stat.st_blocks * 512,
        format=format_info.format,
        virtual_size_bytes=format_info.virtual_size_bytes,
        is_iso=format_info.format is ImageFormat.RAW and _is_iso(fd),
    )


def _is_iso(fd: int) -> bool:
    return os.pread(fd, 5, _DISC_IDENTIFIER_OFFSET) in _DISC_IDENTIFIERS


def read(layout: Layout, path: Path) -> StoredImage | None:
    """Return the metadata of the image at `path`, or None if absent. Blocking; raises OSError.

    :raises BlixardError: INTERNAL if the image's header is damaged.
    """
    if path.name == EMPTY_BASE_SHA256:
        return None
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        image = describe(fd, path.name)
        return replace(image, manifest_digest=manifests.manifest_digest(layout, path.name))
    except BlixardError as error:
        # Report INTERNAL instead of INVALID_ARGUMENT. The image was valid when it was stored, so
        # the disk is at fault and not the caller.
        message = f"the stored image {path} is damaged: {error.message}"
        raise BlixardError(Code.INTERNAL, message) from error
    finally:
        os.close(fd)
