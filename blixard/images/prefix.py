"""The SHA-256 of a file while it arrives, as far as it is whole from its beginning."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from blixard.images.manifest import Manifest

TOGETHER = 16
"""Chunks that are hashed in one go."""


class PrefixHash:
    """Hashes a file behind those who fill it, in a thread of its own.

    Where the chunks came in order, hardly anything is left to do at the end.

    :param fd: stays the caller's, and open until `close`.
    :param lacks: whether any of some chunks is not in the file yet.
    """

    def __init__(self, fd: int, manifest: Manifest, lacks: Callable[[range], int]) -> None:
        self._fd = fd
        self._manifest = manifest
        self._lacks = lacks
        self._sha256 = hashlib.sha256()
        self._next = 0  # the first chunk that is not hashed
        self._buffer = memoryview(bytearray(TOGETHER * manifest.chunk_bytes))
        self._zeros = memoryview(bytes(len(self._buffer)))
        self._closing = False
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="arriving-sha256")
        self._last: Future[None] = self._thread.submit(self._advance)

    def added(self) -> None:
        """Some chunks have come: go on if they were waited for. Never blocks."""
        # What comes just as the thread ends is hashed with the next ones, or at the end.
        if self._last.done() and self._ready():
            self._last = self._thread.submit(self._advance)

    @property
    def hashed_bytes(self) -> int:
        """So much at the file's beginning is not read again."""
        return self._manifest.length_of(0, self._next)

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
        manifest = self._manifest
        while not self._closing and (chunks := self._ready()):
            length = manifest.length_of(chunks.start, chunks.stop)
            view = self._buffer[:length]
            if all(map(manifest.is_zero, chunks)):
                view = self._zeros[:length]
            elif os.preadv(self._fd, [view], chunks.start * manifest.chunk_bytes) < length:
                view[:] = bytes(length)  # it was made shorter: the hash will tell
            self._sha256.update(view)
            self._next = chunks.stop

    def _ready(self) -> range:
        """The chunks that are hashed next; none while one of them is missing."""
        chunks = range(self._next, min(self._next + TOGETHER, self._manifest.count))
        return range(0) if self._lacks(chunks) else chunks
