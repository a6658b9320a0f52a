"""An image on its way here from other nodes: what is whole of it, and what is missing.

What `close` leaves behind is gone on with by the next `arrive`. After an end in order, a map beside
the file says which chunks are there; it is written after their bytes are durable. After any other
end there is no map, and all that the file holds is hashed again: so nothing that arrived is lost
when the process is killed, and nothing is believed after a loss of power.

The whole is hashed too, unless the manifest is confirmed and this process has written all that is
in the file: decision 66.
"""

from __future__ import annotations

import fcntl
import os
import threading
from collections.abc import Callable
from pathlib import Path

from blixard.images import resuming
from blixard.images.bitmap import Bitmap
from blixard.images.cloning import clone_range
from blixard.images.extents import next_data
from blixard.images.failures import free_bytes, no_space, storage_errors
from blixard.images.holes import data_runs, write_all
from blixard.images.layout import Layout
from blixard.images.manifest import Manifest
from blixard.images.prefix import PrefixHash
from blixard.images.publishing import publish
from blixard.images.stored import StoredImage, describe
from blixard.images.writeback import Writeback
from blixard.model.errors import BlixardError, Code, invalid


class WrongChunk(Exception):
    """Bytes that are not the chunk they were said to be."""


class Arriving:
    """One image that arrives, chunk by chunk in any order. Blocking, for any number of threads.

    Made by `arrive`. Chunks of zeros are there from the beginning, as holes. Whoever has one calls
    `close` or `discard` at the end.

    `reused_bytes` were on this node already, within other images. `is_read_soon` says whether
    what arrives is worth its room in the page cache.

    :param hashes_whole: False where chunks that match the manifest prove the image.
    """

    def __init__(
        self, layout: Layout, manifest: Manifest, fd: int, done: Bitmap, *, hashes_whole: bool
    ) -> None:
        self.manifest = manifest
        self.reused_bytes = 0
        self.is_read_soon: Callable[[], bool] = lambda: True
        self._layout = layout
        self._path = layout.arriving / manifest.sha256
        self._fd = fd
        self._lock = threading.Lock()
        self._done = done
        self._hash = PrefixHash(fd, manifest, self.lacks) if hashes_whole else None
        self._writeback = Writeback(fd, self._done_with)
        self._published = False
        self._clones = True  # until the file system refused once

    def missing(self) -> Bitmap:
        """The chunks that are to be had from others."""
        with self._lock:
            return Bitmap.full(self.manifest.count) - self._done

    def missing_bytes(self) -> int:
        """How long they are together."""
        return sum(self.manifest.length_of(start, stop) for start, stop in self.missing().runs())

    def has(self, index: int) -> bool:
        """Whether a chunk is here: what may be read from the file and given to others."""
        return index in self._done

    def lacks(self, chunks: range) -> int:
        """Which of some chunks in a row are not here, as bits: 1 for the first of them."""
        return self._done.part(chunks) ^ (1 << len(chunks)) - 1

    def fileno(self) -> int:
        """The file, to read the chunks that are here; open until `close`."""
        return self._fd

    def put(self, first: int, data: bytes | bytearray | memoryview) -> int:
        """Take in a chunk, or some in a row; how many bytes of them are new.

        :raises WrongChunk: when one is another one. None of them is taken then.
        :raises BlixardError: RESOURCE_EXHAUSTED when the disk is full. They are missing still.
        """
        manifest, view = self.manifest, memoryview(data)
        if (wrong := manifest.first_wrong(first, view)) is not None:
            raise WrongChunk(f"chunk {wrong} of image {manifest.sha256} has another hash")
        chunks, new_bytes = range(first, first + -(-len(view) // manifest.chunk_bytes)), len(view)
        if self._done.part(chunks):
            new_bytes -= sum(map(manifest.length, filter(self.has, chunks)))
        if new_bytes:
            with storage_errors(self._layout.root, "write an image"):
                _write_sparse(self._fd, view, first * manifest.chunk_bytes)
            self._add(chunks)
        return new_bytes

    def copy(self, index: int, source: int, offset: int) -> bool:
        """Take in a chunk from another file on this node, where its blocks are shared if
        the file system can do so; False when it is not there, or here already.

        :param source: a descriptor of the file, which nobody changes.
        :raises BlixardError: as `put` does.
        """
        manifest = self.manifest
        length = manifest.length(index)
        if self.has(index):
            return False
        try:
            data = os.pread(source, length, offset)
        except OSError:  # the disk no longer gives it: as good as not there
            return False
        if not manifest.matches(index, data):
            return False
        with storage_errors(self._layout.root, "write an image"):
            start = index * manifest.chunk_bytes
            if self._clones and not clone_range(source, offset, length, self._fd, start):
                self._clones = False
                self.check_room()  # from here on a copy takes as much as what is sent
            if not self._clones:
                _write_sparse(self._fd, data, start)
        self.reused_bytes += length
        self._add(range(index, index + 1))
        return True

    def check_room(self) -> None:
        """See whether the disk has room for all that is missing: guests may need what is left.

        :raises BlixardError: RESOURCE_EXHAUSTED when it has not.
        """
        needed, free = self.missing_bytes(), free_bytes(self._layout.root)
        if needed > free:
            raise no_space(self._layout.root, needed, free)

    def finish(self) -> StoredImage:
        """Hash the whole where that is needed, make it durable, and publish it: the image then.

        :raises BlixardError: FAILED_PRECONDITION when chunks are missing, also when the disk
            turned out to have lost some: they are `missing` again. INVALID_ARGUMENT, field
            ``manifest``, when it is that of another image. RESOURCE_EXHAUSTED. INTERNAL.
        """
        manifest = self.manifest
        if missing := self.missing().count():
            raise BlixardError(Code.FAILED_PRECONDITION, f"{missing} chunks are missing")
        with storage_errors(self._layout.root, "store an image"):
            if self._hash is not None and self._hash.hexdigest() != manifest.sha256:
                raise self._contradiction()
            fcntl.flock(self._fd, fcntl.LOCK_SH)  # whoever wants to `hold` it need not wait
            image = publish(
                self._layout, self._path, self._fd, describe(self._fd, manifest.sha256), manifest
            )
            self._published = True
            resuming.remove(self._layout, manifest.sha256)
            fcntl.flock(self._fd, fcntl.LOCK_UN)
        return image

    def close(self) -> None:
        """Close the file; what has arrived is kept and found by the next `arrive`."""
        self._end_threads()
        try:
            if not self._published:
                with storage_errors(self._layout.root, "keep what arrived of an image"):
                    resuming.keep(self._layout, self.manifest, self._fd, self._done)
        finally:
            os.close(self._fd)

    def discard(self) -> None:
        """Close the file, and remove what arrived."""
        self._end_threads()
        try:
            if not self._published:
                with storage_errors(self._layout.root, "remove what arrived of an image"):
                    resuming.remove(self._layout, self.manifest.sha256)
        finally:
            os.close(self._fd)

    def _done_with(self) -> int:
        if self.is_read_soon():
            return 0
        return self.manifest.size_bytes if self._hash is None else self._hash.hashed_bytes

    def _end_threads(self) -> None:
        self._writeback.close()
        if self._hash is not None:
            self._hash.close()

    def _add(self, chunks: range) -> None:
        with self._lock:
            self._done.add_all(chunks)
        self._writeback.wrote(len(chunks) * self.manifest.chunk_bytes)
        if self._hash is not None:
            self._hash.added()

    def _contradiction(self) -> BlixardError:
        """Why the whole has another hash although every chunk had its own."""
        manifest = self.manifest
        lost = [
            index
            for index in range(manifest.count)
            if not manifest.matches(
                index, os.pread(self._fd, manifest.length(index), index * manifest.chunk_bytes)
            )
        ]
        if not lost:
            return invalid("manifest", f"it is not that of an image {manifest.sha256}")
        with self._lock:
            for index in lost:
                self._done.discard(index)
        assert self._hash is not None
        self._hash.close()
        self._hash = PrefixHash(self._fd, manifest, self.lacks)
        return BlixardError(
            Code.FAILED_PRECONDITION,
            f"the disk of {self._layout.root} gives other bytes than were written to it, "
            f"in {len(lost)} chunks",
        )


def arrive(root: Path, manifest: Manifest, *, is_confirmed: bool = False) -> Arriving:
    """Begin to take an image in, or go on where it was interrupted.

    Takes as long as hashing what is there, where that was not left in order.

    :param root: the directory of the image store.
    :param is_confirmed: see `FetchOrder`.
    :raises BlixardError: CONFLICT when it is arriving already; RESOURCE_EXHAUSTED; INTERNAL.
    """
    layout = Layout(root)
    with storage_errors(root, "begin to take in an image", needed_bytes=manifest.size_bytes):
        fd = resuming.open_locked(layout, manifest)
        try:
            # What lay on the disk meanwhile may have changed there, also where holes should be.
            is_empty = next_data(fd, 0, manifest.size_bytes) == manifest.size_bytes
            done = resuming.recover(layout, manifest, fd)
            hashes_whole = not (is_confirmed and is_empty and not done)
            for index in manifest.zeros():
                done.add(index)
            missing = manifest.count - done.count()
            resuming.make_room(layout, missing * manifest.chunk_bytes)
            return Arriving(layout, manifest, fd, done, hashes_whole=hashes_whole)
        except BaseException:
            os.close(fd)
            raise


def _write_sparse(fd: int, data: bytes | memoryview, offset: int) -> None:
    """Write chunks where they belong; their blocks of zeros are holes there already."""
    view = memoryview(data)
    for start, stop in data_runs(view):
        write_all(fd, view[start:stop], offset + start)
