"""The manifests beside the images of a store. Blocking.

Each file is a manifest's own digest, then the manifest, packed. What does not match is as good as
not there: everything in it can be made again from the image. An image may have one of each kind.
"""

from __future__ import annotations

import hashlib
import os
import secrets
from collections.abc import Iterable
from contextlib import suppress

from blixard.images.chunking import Chunker
from blixard.images.layout import Layout, sync_directory
from blixard.images.manifest import DIGEST_BYTES, Kind, Manifest, digest_bytes, unpack
from blixard.images.verifying import READ_BYTES
from blixard.model.errors import BlixardError, Code


def load(layout: Layout, sha256: str, kinds: Iterable[Kind] = Kind) -> Manifest | None:
    """An image's manifest of the first of the kinds that is there and intact, or None.

    :raises OSError: from the disk.
    """
    return next(filter(None, (_load(layout, sha256, kind) for kind in kinds)), None)


def _load(layout: Layout, sha256: str, kind: Kind) -> Manifest | None:
    try:
        data = layout.manifest(sha256, kind).read_bytes()
        size_bytes = layout.image(sha256).stat().st_size
    except FileNotFoundError:
        return None
    digest = kind.spelled(data[:DIGEST_BYTES])
    try:
        manifest = unpack(memoryview(data)[DIGEST_BYTES:], digest, size_bytes)
    except BlixardError:
        return None
    return manifest if manifest.sha256 == sha256 else None


def digest_of(layout: Layout, sha256: str) -> str:
    """The digest of an image's manifest, of the older kind where it has both; '' for none.

    :raises OSError: from the disk.
    """
    for kind in Kind:
        with suppress(FileNotFoundError), layout.manifest(sha256, kind).open("rb") as file:
            return kind.spelled(file.read(DIGEST_BYTES))
    return ""


def save(layout: Layout, manifest: Manifest) -> None:
    """Keep a manifest, durably; all of it or nothing. :raises OSError:"""
    path = layout.manifest(manifest.sha256, manifest.kind)
    written = path.with_name(f"{secrets.token_hex(16)}.new")
    try:
        with written.open("xb") as file:
            file.write(digest_bytes(manifest.digest) + manifest.packed)
            file.flush()
            os.fdatasync(file.fileno())
        written.replace(path)
    except BaseException:
        written.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def remove(layout: Layout, sha256: str) -> None:
    """Forget the manifests of an image, if it has any. :raises OSError:"""
    for kind in Kind:
        layout.manifest(sha256, kind).unlink(missing_ok=True)


def remove_orphans(layout: Layout) -> None:
    """Remove what belongs to no image: one was deleted, or not published. :raises OSError:"""
    for path in layout.manifests.iterdir():
        if path.suffix not in {"", f".{Kind.BLAKE3}"} or not layout.image(path.stem).exists():
            path.unlink(missing_ok=True)


def make(fd: int, sha256: str, kind: Kind) -> Manifest:
    """The manifest of an open image, which is read whole.

    :raises BlixardError: FAILED_PRECONDITION when its content has another hash now.
    :raises OSError: from the disk.
    """
    chunker, whole = Chunker(kind=kind), hashlib.sha256()
    view, offset = memoryview(bytearray(READ_BYTES)), 0
    while count := os.preadv(fd, [view], offset):
        whole.update(view[:count])
        chunker.feed(view[:count])
        offset += count
    if (found := whole.hexdigest()) != sha256:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {sha256} is damaged: its content has the SHA-256 {found} now",
        )
    return chunker.finish(sha256)
