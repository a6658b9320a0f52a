"""What is said of a source that may have any form that disks are published in, and its hashes."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from dataclasses import dataclass

from blixard.aiokit.blocking import in_thread
from blixard.images.keeping import Kept
from blixard.model.errors import invalid
from blixard.model.image import SourceFile

StepProgress = Callable[[str, int, int], None]
"""Told what is being done to a file that has arrived, and the bytes done and in all."""

_READ_BYTES = 1 << 20
_SLICE_BYTES = 32 * _READ_BYTES


@dataclass(frozen=True, kw_only=True)
class Published:
    """How to take such a source in.

    :param sha512: what the source's is to be, or ''.
    :param keep_as: under which key what has arrived stays if the import is interrupted, or ''.
    :param kept: the beginning under that key that this import goes on with.
    :param etag: is kept with it.
    """

    progress: StepProgress = lambda step, done, total: None
    sha512: str = ""
    keep_as: str = ""
    kept: Kept | None = None
    etag: str = ""


def check_hashes(found: SourceFile, sha256: str, sha512: str) -> None:
    """:raises BlixardError: INVALID_ARGUMENT where a source has other hashes than those given."""
    if sha256 not in {"", found.sha256}:
        raise invalid("sha256", f"expected {sha256}, the content has {found.sha256}")
    if sha512 not in {"", found.sha512}:
        raise invalid("checksum", f"expected sha512 {sha512}, the content has {found.sha512}")


async def hashed(fd: int, *, with_sha512: bool) -> SourceFile:
    """The hashes of an open file, whose position stays. :raises OSError:"""
    hashes = [hashlib.sha256(), *([hashlib.sha512()] if with_sha512 else [])]
    buffer, offset = memoryview(bytearray(_READ_BYTES)), 0

    def step() -> bool:
        nonlocal offset
        stop = offset + _SLICE_BYTES
        while offset < stop and (count := os.preadv(fd, [buffer], offset)):
            for one in hashes:
                one.update(buffer[:count])
            offset += count
        return offset >= stop

    while await in_thread(step):
        pass
    sha512 = hashes[1].hexdigest() if with_sha512 else ""
    return SourceFile(sha256=hashes[0].hexdigest(), sha512=sha512)
