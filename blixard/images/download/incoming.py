"""Writes an image that is being fetched from other nodes, and tracks the missing chunks.

The next `open_incoming` resumes an interrupted transfer. After a clean `close`, a map file lists
the received chunks; the map is written only after their bytes are durable. After a crash there is
no map, and the file's content is hashed again. So no received data is lost when the process is
killed, and no data is trusted unchecked after a power loss.

Each chunk is verified against the image's manifest (the list of its chunk digests). The SHA-256 of
the complete file is verified too. That second check is skipped only if both of these conditions
hold: two nodes have confirmed that the manifest describes the content with that SHA-256, and the
file was empty when this transfer started.
"""

from __future__ import annotations

import fcntl
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from blixard.fileio.sparse import data_runs, next_data, write_all
from blixard.images.blobs import incoming_files
from blixard.images.blobs.errors import free_bytes, no_space_error, storage_errors
from blixard.images.blobs.layout import Layout
from blixard.images.blobs.publish import publish
from blixard.images.blobs.reflink import clone_range
from blixard.images.blobs.stored import StoredImage, describe
from blixard.images.blobs.writeback import Writeback
from blixard.images.download.prefix import PrefixHash
from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.manifest import Manifest
from blixard.model.errors import BlixardError, Code, invalid


class ChunkMismatchError(Exception):
    """The received bytes do not match the chunk's digest in the manifest."""


class IncomingImage:
    """An incoming image whose chunks may arrive in any order. Blocking and thread-safe.

    Created by `open_incoming`. All-zero chunks are present from the start, as holes. The owner must
    call `close` or `discard`.

    `reused_bytes` counts the bytes copied from other images on this node. `will_be_read_soon`
    returns whether the received data should stay in the page cache.

    :param verify_sha256: False if matching the manifest is sufficient proof of the image's content.
    """

    def __init__(
        self, layout: Layout, manifest: Manifest, fd: int, done: Bitmap, *, verify_sha256: bool
    ) -> None:
        self.manifest = manifest
        self.reused_bytes = 0
        self.will_be_read_soon: Callable[[], bool] = lambda: True
        self._layout = layout
        self._path = layout.incoming / manifest.sha256
        self._fd = fd
        self._lock = threading.Lock()
        self._done = done
        self._hash = PrefixHash(fd, manifest, self.missing_mask) if verify_sha256 else None
        self._writeback = Writeback(fd, self._evictable_bytes)
        self._published = False
        self._use_reflink = True  # until the file system refuses a reflink

    def missing(self) -> Bitmap:
        """Return the chunks that still have to be fetched."""
        with self._lock:
            return Bitmap.full(self.manifest.count) - self._done

    def missing_bytes(self) -> int:
        """Return the total size of the missing chunks."""
        return sum(self.manifest.range_length(start, stop) for start, stop in self.missing().runs())

    def has(self, index: int) -> bool:
        """Return whether a chunk is present, and so may be read and served to other nodes."""
        return index in self._done

    def missing_mask(self, chunks: range) -> int:
        """Return a bit mask of the missing chunks in a range; the lowest bit is the first chunk."""
        return self._done.mask(chunks) ^ (1 << len(chunks)) - 1

    def fileno(self) -> int:
        """Return the descriptor for reading the present chunks. It is valid until `close`."""
        return self._fd

    def put(self, first: int, data: bytes | bytearray | memoryview) -> int:
        """Verify and write consecutive chunks; return the number of new bytes.

        :raises ChunkMismatchError: if any chunk has the wrong digest. No chunk is written then.
        :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full. The chunks remain missing.
        """
        manifest, view = self.manifest, memoryview(data)
        if (bad_index := manifest.first_mismatch(first, view)) is not None:
            raise ChunkMismatchError(
                f"chunk {bad_index} of image {manifest.sha256} does not match its digest"
            )
        chunks, new_bytes = range(first, first + -(-len(view) // manifest.chunk_bytes)), len(view)
        if self._done.mask(chunks):
            new_bytes -= sum(map(manifest.length, filter(self.has, chunks)))
        if new_bytes:
            with storage_errors(self._layout.root, "write an image"):
                _write_sparse(self._fd, view, first * manifest.chunk_bytes)
            self._mark_present(chunks)
        return new_bytes

    def copy(self, index: int, source: int, offset: int) -> bool:
        """Copy a chunk from another local file, using a reflink if the file system supports it.

        Return False if the chunk is already present or the source does not contain it.

        :param source: the descriptor of a file that is never modified.
        :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full.
        """
        manifest = self.manifest
        length = manifest.length(index)
        if self.has(index):
            return False
        try:
            data = os.pread(source, length, offset)
        except OSError:  # an unreadable chunk is treated as absent
            return False
        if not manifest.matches(index, data):
            return False
        with storage_errors(self._layout.root, "write an image"):
            start = index * manifest.chunk_bytes
            if self._use_reflink and not clone_range(source, offset, length, self._fd, start):
                self._use_reflink = False
                self.check_free_space()  # without reflinks, reused chunks need disk space too
            if not self._use_reflink:
                _write_sparse(self._fd, data, start)
        self.reused_bytes += length
        self._mark_present(range(index, index + 1))
        return True

    def save_manifest(self) -> None:
        """Store the manifest for a later transfer of the same image.

        That transfer then does not have to get the manifest from a peer, so a guest can read the
        chunks that have already arrived even if no peer is reachable.
        """
        with suppress(OSError):  # a later transfer then gets the manifest from a node
            incoming_files.save_manifest(self._layout, self.manifest)

    def check_free_space(self) -> None:
        """Check in advance that the missing chunks fit on the disk.

        A transfer that cannot finish would otherwise fill the disk, which guests may need too.

        :raises BlixardError: RESOURCE_EXHAUSTED if the chunks do not fit.
        """
        needed, free = self.missing_bytes(), free_bytes(self._layout.root)
        if needed > free:
            raise no_space_error(self._layout.root, needed, free)

    def finish(self) -> StoredImage:
        """Verify the SHA-256 if required, add the file to the store, and return the image.

        :raises BlixardError: FAILED_PRECONDITION if chunks are missing, or if the disk has
            corrupted chunks, which become `missing` again; INVALID_ARGUMENT, field ``manifest``,
            if the manifest belongs to another image; RESOURCE_EXHAUSTED; INTERNAL.
        """
        manifest = self.manifest
        if missing := self.missing().count():
            raise BlixardError(Code.FAILED_PRECONDITION, f"{missing} chunks are missing")
        with storage_errors(self._layout.root, "store an image"):
            if self._hash is not None:
                # Sync while the hash catches up, which is slow on a CPU without SHA instructions.
                self._hash.on_chunks_added()
                os.fdatasync(self._fd)
                if self._hash.hexdigest() != manifest.sha256:
                    raise self._hash_mismatch_error()
            # Downgrade the exclusive lock, which would block users of the image in
            # `ImageStore.hold`.
            fcntl.flock(self._fd, fcntl.LOCK_SH)
            image = publish(
                self._layout, self._path, self._fd, describe(self._fd, manifest.sha256), manifest
            )
            self._published = True
            incoming_files.remove(self._layout, manifest.sha256)
            fcntl.flock(self._fd, fcntl.LOCK_UN)
        return image

    def close(self) -> None:
        """Close the file and keep the received chunks for the next `open_incoming`."""
        self._stop_threads()
        try:
            if not self._published:
                with storage_errors(self._layout.root, "save a partially received image"):
                    incoming_files.save_progress(self._layout, self.manifest, self._fd, self._done)
        finally:
            self._close_file()

    def discard(self) -> None:
        """Close the file and delete the received chunks."""
        self._stop_threads()
        try:
            if not self._published:
                with storage_errors(self._layout.root, "remove a partially received image"):
                    incoming_files.remove(self._layout, self.manifest.sha256)
        finally:
            self._close_file()

    def _close_file(self) -> None:
        # Unlock explicitly. Readers keep duplicates of the descriptor, and duplicates share a
        # flock. Closing only this descriptor would leave the file locked against the next transfer.
        fcntl.flock(self._fd, fcntl.LOCK_UN)
        os.close(self._fd)

    def _evictable_bytes(self) -> int:
        if self.will_be_read_soon():
            return 0
        return self.manifest.size_bytes if self._hash is None else self._hash.hashed_bytes

    def _stop_threads(self) -> None:
        self._writeback.close()
        if self._hash is not None:
            self._hash.close()

    def _mark_present(self, chunks: range) -> None:
        with self._lock:
            self._done.add_all(chunks)
        self._writeback.record_write(len(chunks) * self.manifest.chunk_bytes)
        if self._hash is not None:
            self._hash.on_chunks_added()

    def _hash_mismatch_error(self) -> BlixardError:
        """Return the error for a wrong SHA-256, and mark chunks corrupted on disk as missing."""
        manifest = self.manifest
        corrupted = [
            index
            for index in range(manifest.count)
            if not manifest.matches(
                index, os.pread(self._fd, manifest.length(index), index * manifest.chunk_bytes)
            )
        ]
        if not corrupted:
            return invalid("manifest", f"the manifest does not describe image {manifest.sha256}")
        with self._lock:
            for index in corrupted:
                self._done.discard(index)
                # Erase the chunk, because `put` does not write blocks of zeros.
                write_all(self._fd, bytes(manifest.length(index)), index * manifest.chunk_bytes)
        assert self._hash is not None
        self._hash.close()
        self._hash = PrefixHash(self._fd, manifest, self.missing_mask)
        return BlixardError(
            Code.FAILED_PRECONDITION,
            f"the disk that holds {self._layout.root} returned different data than was written, "
            f"in {len(corrupted)} chunks",
        )


def open_incoming(root: Path, manifest: Manifest, *, is_confirmed: bool = False) -> IncomingImage:
    """Start or resume receiving an image.

    After an unclean shutdown, this call takes as long as hashing the data already received.

    :param root: the directory of the image store.
    :param is_confirmed: whether two nodes have verified that the manifest belongs to the image.
    :raises BlixardError: CONFLICT if the image is already being received; RESOURCE_EXHAUSTED;
        INTERNAL.
    """
    layout = Layout(root)
    with storage_errors(root, "start receiving an image", needed_bytes=manifest.size_bytes):
        fd = incoming_files.open_locked(layout, manifest)
        try:
            # If an earlier run left data in the file, the file's SHA-256 must be verified. The file
            # may have changed on disk since then, even in ranges that should be holes.
            is_empty = next_data(fd, 0, manifest.size_bytes) == manifest.size_bytes
            done = incoming_files.recover(layout, manifest, fd)
            verify_sha256 = not (is_confirmed and is_empty and not done)
            for index in manifest.zero_chunks():
                done.add(index)
            missing = manifest.count - done.count()
            incoming_files.evict_unused(layout, missing * manifest.chunk_bytes)
            return IncomingImage(layout, manifest, fd, done, verify_sha256=verify_sha256)
        except BaseException:
            os.close(fd)
            raise


def _write_sparse(fd: int, data: bytes | memoryview, offset: int) -> None:
    """Write chunks at `offset`, skipping zero blocks, which are already holes in the file."""
    view = memoryview(data)
    for start, stop in data_runs(view):
        write_all(fd, view[start:stop], offset + start)
