"""Reads and writes the manifest files of an image store. Blocking.

A manifest lists the digests of an image's chunks. Each file holds the manifest's digest, followed
by the compressed manifest. A corrupt file is treated as missing, because a manifest can be
recomputed from its image. An image may have one manifest per hash algorithm (`HashKind`).
"""

from __future__ import annotations

import hashlib
import os
import secrets
from collections.abc import Iterable
from contextlib import suppress

from blixard.fileio.sync import sync_directory
from blixard.images.blobs.layout import Layout
from blixard.images.blobs.verify import READ_BYTES
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import (
    DIGEST_BYTES,
    HashKind,
    Manifest,
    decompress,
    digest_bytes,
)
from blixard.model.errors import BlixardError, Code


def load(layout: Layout, sha256: str, kinds: Iterable[HashKind] = HashKind) -> Manifest | None:
    """Return the image's first intact manifest in the order of `kinds`, or None.

    :raises OSError: on a disk error.
    """
    return next(filter(None, (_load(layout, sha256, kind) for kind in kinds)), None)


def _load(layout: Layout, sha256: str, kind: HashKind) -> Manifest | None:
    try:
        data = layout.manifest(sha256, kind).read_bytes()
        size_bytes = layout.image(sha256).stat().st_size
    except FileNotFoundError:
        return None
    digest = kind.format_digest(data[:DIGEST_BYTES])
    try:
        manifest = decompress(memoryview(data)[DIGEST_BYTES:], digest, size_bytes)
    except BlixardError:
        return None
    return manifest if manifest.sha256 == sha256 else None


def manifest_digest(layout: Layout, sha256: str) -> str:
    """Return the digest of an image's manifest, or '' if there is none.

    If the image has manifests for several hash algorithms, the SHA-256 manifest is used.

    :raises OSError: on a disk error.
    """
    for kind in HashKind:
        with suppress(FileNotFoundError), layout.manifest(sha256, kind).open("rb") as file:
            return kind.format_digest(file.read(DIGEST_BYTES))
    return ""


def save(layout: Layout, manifest: Manifest) -> None:
    """Write a manifest atomically and durably.

    :raises OSError: on a disk error.
    """
    path = layout.manifest(manifest.sha256, manifest.kind)
    temporary = path.with_name(f"{secrets.token_hex(16)}.new")
    try:
        with temporary.open("xb") as file:
            file.write(digest_bytes(manifest.digest) + manifest.compressed)
            file.flush()
            os.fdatasync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def remove(layout: Layout, sha256: str) -> None:
    """Delete the manifests of an image, if any.

    :raises OSError: on a disk error.
    """
    for kind in HashKind:
        layout.manifest(sha256, kind).unlink(missing_ok=True)


def remove_orphans(layout: Layout) -> None:
    """Delete temporary files and the manifests of images that do not exist.

    :raises OSError: on a disk error.
    """
    for path in layout.manifests.iterdir():
        if path.suffix not in {"", f".{HashKind.BLAKE3}"} or not layout.image(path.stem).exists():
            path.unlink(missing_ok=True)


def compute(fd: int, sha256: str, kind: HashKind) -> Manifest:
    """Compute the manifest of an open image by reading all of the file.

    :raises BlixardError: FAILED_PRECONDITION if the content no longer matches `sha256`.
    :raises OSError: on a disk error.
    """
    chunker, file_hash = Chunker(kind=kind), hashlib.sha256()
    view, offset = memoryview(bytearray(READ_BYTES)), 0
    while count := os.preadv(fd, [view], offset):
        file_hash.update(view[:count])
        chunker.feed(view[:count])
        offset += count
    if (actual := file_hash.hexdigest()) != sha256:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {sha256} is damaged: the SHA-256 of its content is now {actual}",
        )
    return chunker.finish(sha256)
