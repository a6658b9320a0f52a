"""An image as others read it from here, whole or still arriving."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterable

from blixard.images.bitmap import Bitmap
from blixard.images.manifest import Manifest
from blixard.images.swarm.offers import Offers
from blixard.images.swarm.pieces import Pieces

MOST_READERS = 24
"""Nodes that an image is given to at a time: those that wait for a place give to each other."""
MOST_NEWS = 10_000
"""Pieces that one message tells of."""


class Shared:
    """What is here of one image, for any number of threads that serve it.

    It keeps a descriptor of its own: what has arrived can be read whatever becomes of the transfer.

    :param fd: the file; stays the caller's.
    :param whole: whether every piece is there. Then each reader sees a part of them at first, so
        that the readers have something to give each other.
    """

    def __init__(self, manifest: Manifest, fd: int, *, whole: bool) -> None:
        self.manifest = manifest
        self.pieces = Pieces(manifest)
        self._here = Bitmap.full(self.pieces.count) if whole else Bitmap(self.pieces.count)
        self._arrived: list[int] = []  # pieces in the order in which they came; it only grows
        self._announced = 0
        self._nodes: list[str] = []  # that have read it, in the order in which they came
        self._wakes: dict[str, Callable[[], None]] = {}
        self._offers = Offers(self.pieces.count) if whole else None
        self._lock = threading.Lock()
        self._holds = 1
        self._fd = os.dup(fd)

    def add(self, pieces: Iterable[int]) -> None:
        """These pieces are whole now."""
        for piece in pieces:
            self._here.add(piece)
            self._arrived.append(piece)

    def arrived_since(self, told: int) -> tuple[int, ...]:
        """The pieces after the first ``told`` that came, `MOST_NEWS` at most."""
        return tuple(self._arrived[told : told + MOST_NEWS])

    def has(self, piece: int) -> bool:
        """Whether a piece is here."""
        return piece in self._here

    def announce(self) -> None:
        """Have readers told of what came since the last call. To be called some times a second."""
        if self._announced == len(self._arrived):
            return
        self._announced = len(self._arrived)
        with self._lock:
            wakes = list(self._wakes.values())
        for wake in wakes:
            wake()

    def nodes_since(self, told: int) -> tuple[str, ...]:
        """The nodes after the first ``told`` that began to read."""
        return tuple(self._nodes[told:])

    def join(
        self, reader: str, node: str, place: int, places: int, wake: Callable[[], None]
    ) -> bool:
        """A node begins to read, unless enough others do; they hear of it in any case.

        :param reader: a name that no other reader has.
        :param wake: called when there may be news.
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
        """Somebody reads no more."""
        with self._lock:
            del self._wakes[reader]
            if self._offers is not None:
                self._offers.leave(reader)

    @property
    def shows_partly(self) -> bool:
        """Whether readers see what they are offered rather than all that is here."""
        return self._offers is not None

    def heard(self, reader: str, got: int) -> None:
        """A reader said which pieces it has."""
        if self._offers is None:
            return
        with self._lock:
            self._offers.got(reader, got, time.monotonic())

    def news(self, reader: str, told: int) -> tuple[int, ...]:
        """The pieces that a reader may be told of now.

        :param told: how many it was told of since it joined.
        """
        if self._offers is None:
            return self.arrived_since(told)
        with self._lock:
            return tuple(self._offers.show(reader, time.monotonic()))

    def read(self, piece: int, chunks: int, buffer: memoryview) -> int:
        """Read chunks of a piece one after the other; how many bytes they have.

        :param chunks: which of its chunks, as bits.
        :raises OSError: from the disk, also when the file has become shorter.
        """
        length = 0
        for run, data_bytes in self.runs(piece, chunks):
            view = buffer[length : length + data_bytes]
            if os.preadv(self._fd, [view], run * self.manifest.chunk_bytes) < data_bytes:
                raise OSError(f"image {self.manifest.sha256} has become shorter")
            length += data_bytes
        return length

    def chunk(self, index: int) -> bytes:
        """One chunk. :raises OSError: from the disk."""
        return os.pread(self._fd, self.manifest.length(index), index * self.manifest.chunk_bytes)

    def fileno(self) -> int:
        """The file, to be read as long as this is held."""
        return self._fd

    def runs(self, piece: int, chunks: int) -> list[tuple[int, int]]:
        """The first chunk and the bytes of each run of chunks."""
        whole = self.pieces.chunks_of(piece)
        if whole and chunks == (1 << len(whole)) - 1:  # as it nearly always is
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
        """Whether anybody needs it still."""
        return self._holds > 0

    def hold(self) -> bool:
        """Keep it open until `release`; False when it is closed already."""
        with self._lock:
            if self._holds:
                self._holds += 1
            return self._holds > 0

    def release(self) -> None:
        """Need it no longer; the last one who does closes it. Whoever made it holds it too."""
        with self._lock:
            self._holds -= 1
            if not self._holds:
                os.close(self._fd)
