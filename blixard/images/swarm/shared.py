"""Holds the state that all readers of one stored or incoming image share."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterable

from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm.offers import Offers
from blixard.images.swarm.pieces import Pieces

MOST_READERS = 24
"""The maximum number of simultaneous readers per image. Refused nodes fetch from other readers."""
MOST_NEWS = 10_000
"""The maximum number of pieces announced in one message."""


class Shared:
    """The locally available pieces of one image. Reference-counted, and shared by serving threads.

    The descriptor is duplicated, so received data stays readable after the local fetch has ended.

    :param fd: the image file; remains owned by the caller.
    :param whole: whether the image is complete. A complete image is super-seeded: each reader is
        first offered only some pieces, so that the readers have pieces to exchange.
    """

    def __init__(self, manifest: Manifest, fd: int, *, whole: bool) -> None:
        self.manifest = manifest
        self.pieces = Pieces(manifest)
        self._here = Bitmap.full(self.pieces.count) if whole else Bitmap(self.pieces.count)
        self._arrived: list[int] = []  # pieces in order of arrival; append-only
        self._announced = 0
        self._nodes: list[str] = []  # every node that has asked for the image, in order
        self._wakes: dict[str, Callable[[], None]] = {}
        self._offers = Offers(self.pieces.count) if whole else None
        self._lock = threading.Lock()
        self._holds = 1
        self._fd = os.dup(fd)

    def add(self, pieces: Iterable[int]) -> None:
        """Record that these pieces are complete."""
        for piece in pieces:
            self._here.add(piece)
            self._arrived.append(piece)

    def arrived_since(self, told: int) -> tuple[int, ...]:
        """Return up to `MOST_NEWS` pieces that arrived after the first ``told`` pieces."""
        return tuple(self._arrived[told : told + MOST_NEWS])

    def has(self, piece: int) -> bool:
        """Return whether a piece is complete on this node."""
        return piece in self._here

    def announce(self) -> None:
        """Wake the serving threads if pieces have arrived. Call this a few times per second."""
        if self._announced == len(self._arrived):
            return
        self._announced = len(self._arrived)
        with self._lock:
            wakes = list(self._wakes.values())
        for wake in wakes:
            wake()

    def nodes_since(self, told: int) -> tuple[str, ...]:
        """Return the nodes that asked for the image after the first ``told`` nodes."""
        return tuple(self._nodes[told:])

    def join(
        self, reader: str, node: str, place: int, places: int, wake: Callable[[], None]
    ) -> bool:
        """Add a reader; return False if there are too many. Other readers learn of it either way.

        :param reader: a name that is unique among the readers.
        :param wake: called when there may be new pieces to announce.
        """
        with self._lock:
            if node not in self._nodes:
                self._nodes.append(node)
            if len(self._wakes) >= MOST_READERS:
                return False
            self._wakes[reader] = wake
            if self._offers is not None:
                self._offers.join(reader, time.monotonic(), place=place, places=places)
            return True

    def leave(self, reader: str) -> None:
        """Remove a reader."""
        with self._lock:
            del self._wakes[reader]
            if self._offers is not None:
                self._offers.leave(reader)

    @property
    def shows_partly(self) -> bool:
        """Whether the image is super-seeded, so that readers see only the offered pieces."""
        return self._offers is not None

    def heard(self, reader: str, got: int) -> None:
        """Record the set of pieces that a reader reports having received."""
        if self._offers is None:
            return
        with self._lock:
            self._offers.got(reader, got, time.monotonic())

    def news(self, reader: str, told: int) -> tuple[int, ...]:
        """Return the pieces to announce to a reader now.

        :param told: the number of pieces already announced to this reader.
        """
        if self._offers is None:
            return self.arrived_since(told)
        with self._lock:
            return tuple(self._offers.show(reader, time.monotonic()))

    def read(self, piece: int, chunks: int, buffer: memoryview) -> int:
        """Read chunks of a piece consecutively into `buffer`; return the number of bytes.

        :param chunks: the bit mask of the chunks to read.
        :raises OSError: on a disk error, or if the file has been truncated.
        """
        length = 0
        for run, data_bytes in self.runs(piece, chunks):
            view = buffer[length : length + data_bytes]
            if os.preadv(self._fd, [view], run * self.manifest.chunk_bytes) < data_bytes:
                raise OSError(f"image {self.manifest.sha256} was truncated")
            length += data_bytes
        return length

    def fileno(self) -> int:
        """Return the descriptor, which is valid while the caller holds a reference."""
        return self._fd

    def runs(self, piece: int, chunks: int) -> list[tuple[int, int]]:
        """Return the first chunk index and the byte length of each run of selected chunks."""
        whole = self.pieces.chunks_of(piece)
        if whole and chunks == (1 << len(whole)) - 1:  # the common case: the entire piece
            return [(whole.start, self.manifest.length_of(whole.start, whole.stop))]
        runs: list[tuple[int, int]] = []
        previous = -2
        for at, chunk in enumerate(whole):
            if not chunks >> at & 1:
                continue
            if chunk == previous + 1:
                first, data_bytes = runs[-1]
                runs[-1] = (first, data_bytes + self.manifest.length(chunk))
            else:
                runs.append((chunk, self.manifest.length(chunk)))
            previous = chunk
        return runs

    @property
    def is_open(self) -> bool:
        """Whether any reference is still held."""
        return self._holds > 0

    def hold(self) -> bool:
        """Take a reference until `release`; return False if the file is already closed."""
        with self._lock:
            if self._holds:
                self._holds += 1
            return self._holds > 0

    def release(self) -> None:
        """Drop a reference; the last release closes the file. The creator holds one reference."""
        with self._lock:
            self._holds -= 1
            if not self._holds:
                os.close(self._fd)
