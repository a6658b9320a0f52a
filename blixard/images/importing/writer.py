"""Writes a byte stream to a sparse file and computes its SHA-256 and manifest, in bounded memory.

The manifest lists the digests of the file's chunks. The caller's thread writes the non-zero blocks,
a second thread hashes the file, and a third thread hashes the chunks. All three threads release the
GIL during system calls and hashing. Meanwhile, the kernel flushes the data to disk. An import
therefore takes about as long as its slowest part, the SHA-256.

If the stream comes from a local file, ``copy_file_range`` or a reflink would not help: hashing
needs every byte in memory anyway, and writing from memory is cheap by comparison. A reflink has a
further drawback: the stored image would inherit the block allocation and the holes of the source
file, which another user owns.
"""

from __future__ import annotations

import hashlib
import os
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from blixard.fileio.sparse import BLOCK_BYTES, data_runs, write_all
from blixard.images.blobs.writeback import Writeback
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import HashKind, Manifest

BUFFER_BYTES = 1 << 20
_BUFFERS = 8  # lets hashing continue during a slow write
_HOLES_AHEAD_BYTES = _BUFFERS * BUFFER_BYTES

_ZERO_BLOCK = bytes(BLOCK_BYTES)
_ZERO_BUFFER = bytes(BUFFER_BYTES)

_Update = Callable[[memoryview], None]


class ImageWriter:
    """Writes one stream to an empty file, leaving zero blocks as holes, and hashes the stream.

    Blocking and not thread-safe. Methods raise OSError on file errors. The owner must always call
    `close`.

    :param fd: a file open for writing, which is empty unless `present_bytes` is set; remains owned
        by the caller.
    :param kind: the hash algorithm of the manifest.
    """

    def __init__(
        self, fd: int, *, with_sha512: bool = False, kind: HashKind = HashKind.SHA256
    ) -> None:
        self._fd = fd
        self._sha256 = hashlib.sha256()
        self._file_hashes = [self._sha256, *([hashlib.sha512()] if with_sha512 else [])]
        self._manifest: Manifest | None = None
        self._chunker = Chunker(kind=kind)
        self._hashers = [
            ThreadPoolExecutor(max_workers=1, thread_name_prefix=f"image-{name}")
            for name in (*(file_hash.name for file_hash in self._file_hashes), "chunks")
        ]
        self._buffers = [bytearray(BUFFER_BYTES)]  # more are allocated on demand
        self._hash_jobs: list[tuple[Future[None], ...]] = [()] * _BUFFERS
        self._holes: deque[tuple[int, tuple[Future[None], ...]]] = deque()  # (offset, hash jobs)
        self._writeback = Writeback(fd)
        self.present_bytes = 0
        """How many bytes at the start of the stream are already in the file.

        The caller sets this, for example to resume an import. These bytes are hashed but not
        written again.
        """
        self._slot = 0
        self._filled = 0
        self._written = 0  # the file offset of the current buffer, always block-aligned

    @property
    def size(self) -> int:
        """The number of bytes fed so far, including holes."""
        return self._written + self._filled

    @property
    def buffer_free_bytes(self) -> int:
        """The free bytes in the current buffer, at least 1. Filling the buffer causes a write."""
        return BUFFER_BYTES - self._filled

    def get_buffer(self) -> memoryview:
        """Return the free part of the current buffer for the caller to fill. It is never empty."""
        return memoryview(self._buffers[self._slot])[self._filled :]

    def buffer_filled(self, count: int) -> None:
        """Append the first ``count`` bytes of the view that `get_buffer` returned last."""
        self._filled += count
        if self._filled == BUFFER_BYTES:
            self._flush()

    def feed(self, data: bytes | bytearray | memoryview) -> None:
        """Append the next bytes of the stream."""
        rest = memoryview(data)
        while rest:
            count = min(len(rest), self.buffer_free_bytes)
            self.get_buffer()[:count] = rest[:count]
            self.buffer_filled(count)
            rest = rest[count:]

    def feed_zeros(self, length: int) -> None:
        """Append ``length`` zero bytes. Complete blocks are hashed but not scanned or written."""
        head = min(length, -self.size % BLOCK_BYTES)
        self.feed(memoryview(_ZERO_BLOCK)[:head])
        length -= head
        hole_bytes = length - length % BLOCK_BYTES
        if hole_bytes:
            if self._filled:
                self._flush()
            # A large hole takes no time to write, but must still be hashed. Wait for the hashing
            # threads, so that `size` does not get far ahead of the hashed data.
            while self._holes and self._holes[0][0] < self._written - _HOLES_AHEAD_BYTES:
                _wait(self._holes.popleft()[1])
            hashing = self._submit_hash_jobs(
                lambda update: _hash_zeros(update, hole_bytes),
                lambda: self._chunker.feed_zeros(hole_bytes),
            )
            self._holes.append((self._written, hashing))
            self._written += hole_bytes
        self.feed(memoryview(_ZERO_BLOCK)[: length - hole_bytes])

    def sync_point(self) -> tuple[int, str]:
        """Return the length and SHA-256 of the data written so far. Feeding may continue."""
        if self._filled and not self._filled % BLOCK_BYTES:
            self._flush()
        os.ftruncate(self._fd, self._written)
        for pending in (*self._hash_jobs, *(hashing for _, hashing in self._holes)):
            _wait(pending)
        return self._written, self._sha256.hexdigest()

    def finish(self) -> str:
        """Give the file its full length and return its SHA-256 as 64 lowercase hex digits."""
        if self._filled:
            self._flush()
        _, sha256 = self.sync_point()
        self._manifest = self._chunker.finish(sha256)
        return sha256

    @property
    def sha512(self) -> str:
        """The SHA-512 after `finish`, or '' if `with_sha512` was not set."""
        return "".join(file_hash.hexdigest() for file_hash in self._file_hashes[1:])

    @property
    def manifest(self) -> Manifest:
        """The manifest, available after `finish`."""
        assert self._manifest is not None, "finish() has not been called"
        return self._manifest

    def close(self) -> None:
        """Stop the threads. The writer cannot be used afterwards."""
        self._writeback.close()
        for hasher in self._hashers:
            hasher.shutdown(wait=True, cancel_futures=True)

    def _flush(self) -> None:
        buffer, length = self._buffers[self._slot], self._filled
        view = memoryview(buffer)
        self._hash_jobs[self._slot] = self._submit_hash_jobs(
            lambda update: update(view[:length]), lambda: self._chunker.feed(view[:length])
        )
        if self._written + length > self.present_bytes:
            for start, stop in data_runs(view[:length]):
                write_all(self._fd, view[start:stop], self._written + start)
                self._writeback.record_write(stop - start)
        self._written += length
        self._filled = 0
        self._slot = (self._slot + 1) % _BUFFERS
        if self._slot == len(self._buffers):
            self._buffers.append(bytearray(BUFFER_BYTES))
        _wait(self._hash_jobs[self._slot])

    def _submit_hash_jobs(
        self, hash_file: Callable[[_Update], None], hash_chunks: Callable[[], None]
    ) -> tuple[Future[None], ...]:
        """Queue the next job on each hashing thread. Each thread runs its jobs in order."""
        jobs: list[Callable[[], None]] = [
            partial(hash_file, file_hash.update) for file_hash in self._file_hashes
        ]
        jobs.append(hash_chunks)
        return tuple(hasher.submit(job) for hasher, job in zip(self._hashers, jobs, strict=True))


def _hash_zeros(update: _Update, length: int) -> None:
    view = memoryview(_ZERO_BUFFER)
    while length:
        count = min(length, BUFFER_BYTES)
        update(view[:count])
        length -= count


def _wait(jobs: tuple[Future[None], ...]) -> None:
    for job in jobs:
        job.result()
