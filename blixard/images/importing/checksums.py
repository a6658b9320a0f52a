"""Defines import options and checksum checks for sources that may need unpacking or conversion."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from dataclasses import dataclass

from blixard.aiokit.blocking import in_thread
from blixard.images.importing.resume import SavedPrefix
from blixard.model.errors import invalid
from blixard.model.image import SourceFile

StepProgress = Callable[[str, int, int], None]
"""Called with the name of the current import step, the bytes done and the total bytes."""

_READ_BYTES = 1 << 20
_SLICE_BYTES = 32 * _READ_BYTES


@dataclass(frozen=True, kw_only=True)
class ImportOptions:
    """Options for importing a source in any supported distribution format.

    :param sha512: the expected SHA-512 of the source, or ''.
    :param resume_key: the key under which an interrupted import is saved for resuming, or ''.
    :param saved_prefix: describes the first part of the source, which an interrupted import has
        saved under `resume_key`. This import continues after that part.
    :param etag: the server's version identifier for the source, which is saved with the data of an
        interrupted import.
    """

    progress: StepProgress = lambda step, done, total: None
    sha512: str = ""
    resume_key: str = ""
    saved_prefix: SavedPrefix | None = None
    etag: str = ""


def check_hashes(source: SourceFile, sha256: str, sha512: str) -> None:
    """Raise INVALID_ARGUMENT if a source's hashes differ from the expected hashes.

    An expected hash that is empty is not checked.
    """
    if sha256 not in {"", source.sha256}:
        raise invalid(
            "sha256", f"checksum mismatch: expected {sha256}, the content has {source.sha256}"
        )
    if sha512 not in {"", source.sha512}:
        raise invalid(
            "checksum",
            f"checksum mismatch: expected sha512 {sha512}, the content has {source.sha512}",
        )


async def hash_file(fd: int, *, with_sha512: bool) -> SourceFile:
    """Return the hashes of an open file without changing its position.

    :raises OSError: on a disk error.
    """
    hashes = [hashlib.sha256(), *([hashlib.sha512()] if with_sha512 else [])]
    buffer, offset = memoryview(bytearray(_READ_BYTES)), 0

    def step() -> bool:
        nonlocal offset
        stop = offset + _SLICE_BYTES
        while offset < stop and (count := os.preadv(fd, [buffer], offset)):
            for file_hash in hashes:
                file_hash.update(buffer[:count])
            offset += count
        return offset >= stop

    while await in_thread(step):
        pass
    sha512 = hashes[1].hexdigest() if with_sha512 else ""
    return SourceFile(sha256=hashes[0].hexdigest(), sha512=sha512)
