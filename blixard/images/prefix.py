"""The SHA-256 of a file while it arrives, as far as it is whole from its beginning."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from blixard.images.manifest import Manifest

TOGETHER = 16
"""Chunks that are hashed in one go."""


class PrefixHash:
    """Hashes a file behind those who fill it, in a thread of its own.

    Where the chunks came in order, hardly anything is left to do at the end.

    :param fd: stays the caller's, and open until `close`.
    :param has: whether a chunk is in the file.
    """

    def __init__(self, fd: int, manifest: Manifest, has: Callable[[int], bool]) -> None:
        self._fd = fd
        self._manifest = manifest
        self._has = has
        self._sha256 = hashlib.sha256()
        self._next = 0  # the first chunk that is not hashed
        self._buffer = bytearray(manifest.chunk_bytes)
        self._zeros = bytes(manifest.chunk_bytes)
        self._closing = False
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="arriving-sha256")
        self._thread.submit(self._advance)

    def added(self, chunks: Sequence[int]) -> None:
        """Some chunks have come: go on if they were waited for. Never blocks."""
        # To wake the thread costs as much as hashing a chunk: it is done for some at a time. What
        # is left over is hashed at the end.
        if (chunks[-1] + 1) % TOGETHER == 0 and self._has(self._next):
            self._thread.submit(self._advance)

    def hexdigest(self) -> str:
        """The hash of the whole file, of which no chunk is missing. :raises OSError: from it."""
        self._thread.submit(self._advance).result()
        assert self._next == self._manifest.count, "a chunk is missing"
        return self._sha256.hexdigest()

    def close(self) -> None:
        """End the thread."""
        self._closing = True
        self._thread.shutdown(wait=True, cancel_futures=True)

    def _advance(self) -> None:
        while not self._closing and self._next < self._manifest.count and self._has(self._next):
            index = self._next
            length = self._manifest.length(index)
            if self._manifest.is_zero(index):
                self._sha256.update(memoryview(self._zeros)[:length])
            else:
                view = memoryview(self._buffer)[:length]
                if os.preadv(self._fd, [view], index * self._manifest.chunk_bytes) < length:
                    view[:] = bytes(length)  # it was made shorter: the hash will tell
                self._sha256.update(view)
            self._next = index + 1
