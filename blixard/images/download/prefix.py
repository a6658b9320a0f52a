"""Computes the SHA-256 of an incoming file incrementally, as its contiguous prefix grows."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from blixard.fileio.sparse import next_data
from blixard.images.formats.manifest import Manifest

BATCH_CHUNKS = 16
"""The number of chunks hashed per batch."""


class PrefixHash:
    """Hashes a file in a background thread while other threads write the file.

    If the chunks arrive in order, little hashing remains when the last chunk is written.

    :param fd: remains owned by the caller, and must stay open until `close`.
    :param missing_mask: returns non-zero if any chunk in a range is still missing.
    """

    def __init__(self, fd: int, manifest: Manifest, missing_mask: Callable[[range], int]) -> None:
        self._fd = fd
        self._manifest = manifest
        self._missing_mask = missing_mask
        self._sha256 = hashlib.sha256()
        self._next_chunk = 0  # the first chunk that is not hashed
        self._buffer = memoryview(bytearray(BATCH_CHUNKS * manifest.chunk_bytes))
        self._zeros = memoryview(bytes(len(self._buffer)))
        self._closing = False
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="arriving-sha256")
        self._last_job: Future[None] = self._thread.submit(self._advance)

    def on_chunks_added(self) -> None:
        """Resume hashing if the next batch of chunks is now complete. Never blocks."""
        # Chunks that arrive just as the job finishes are hashed by a later call or by `hexdigest`.
        if self._last_job.done() and self._next_batch():
            self._last_job = self._thread.submit(self._advance)

    @property
    def hashed_bytes(self) -> int:
        """The length of the hashed prefix, which will not be read again."""
        return self._manifest.range_length(0, self._next_chunk)

    def hexdigest(self) -> str:
        """Return the hash of the file, which must be complete.

        :raises OSError: on a read error.
        """
        self._thread.submit(self._advance).result()
        assert self._next_chunk == self._manifest.count, "a chunk is missing"
        return self._sha256.hexdigest()

    def close(self) -> None:
        """Stop the thread."""
        self._closing = True
        self._thread.shutdown(wait=True, cancel_futures=True)

    def _advance(self) -> None:
        manifest = self._manifest
        while not self._closing and (chunks := self._next_batch()):
            length = manifest.range_length(chunks.start, chunks.stop)
            view = self._buffer[:length]
            start = chunks.start * manifest.chunk_bytes
            stop = start + length
            # A resumed file may have stray data where the manifest expects a hole.
            if all(map(manifest.is_zero, chunks)) and next_data(self._fd, start, stop) >= stop:
                view = self._zeros[:length]
            elif os.preadv(self._fd, [view], start) < length:
                view[:] = bytes(length)  # the file was truncated; the hash will not match
            self._sha256.update(view)
            self._next_chunk = chunks.stop

    def _next_batch(self) -> range:
        """Return the next batch of chunks to hash, or an empty range if the batch is incomplete."""
        chunks = range(self._next_chunk, min(self._next_chunk + BATCH_CHUNKS, self._manifest.count))
        return range(0) if self._missing_mask(chunks) else chunks
