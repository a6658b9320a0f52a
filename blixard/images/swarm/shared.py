"""Holds the state that all readers of one stored or incoming image share.

A reader is a peer that fetches the image from this node. A piece is a run of chunks that is
transferred together.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterable

from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm.messages import Begin, Locality
from blixard.images.swarm.offers import SuperSeeder
from blixard.images.swarm.pieces import PieceLayout

READERS_MAX = 24
"""The maximum number of simultaneous readers per image. Refused nodes fetch from other readers."""
ANNOUNCED_PIECES_MAX = 10_000
"""The maximum number of pieces announced in one message."""
SUPER_SEEDED = (Locality.NEARBY, Locality.DISTANT_ALONE)
"""The groups of readers to which a complete image is super-seeded.

Super-seeding offers each piece to only one reader of a group, which passes the piece on.

Each group is super-seeded separately, because readers in this region would not fetch a piece from a
reader in another region. A `DISTANT_ALONE` reader is the only node of its region that fetches the
image. `DISTANT` readers have other such nodes in their region, and are not super-seeded: they see
all pieces, and divide the pieces among themselves.
"""


class SharedImage:
    """The locally available pieces of one image. Reference-counted, and shared by serving threads.

    The descriptor is duplicated, so received data stays readable after the local fetch has ended.

    :param fd: the image file; remains owned by the caller.
    :param is_complete: whether the image is complete. A complete image is super-seeded: each reader
        is first offered only some pieces, so that the readers have pieces to exchange.
    """

    def __init__(self, manifest: Manifest, fd: int, *, is_complete: bool) -> None:
        self.manifest = manifest
        self.is_complete = is_complete
        self.pieces = PieceLayout(manifest)
        self._present = Bitmap.full(self.pieces.count) if is_complete else Bitmap(self.pieces.count)
        self._arrived: list[int] = []  # pieces in order of arrival; append-only
        self._claimed: list[int] = []  # pieces requested from other regions; append-only
        self._chunk_masks: dict[int, int] = {}  # piece -> mask of the chunks fetched for a guest
        # (piece, chunk mask) pairs in order of arrival; append-only.
        self._chunk_arrivals: list[tuple[int, int]] = []
        self._announced = 0
        self._nodes: list[str] = []  # every node that has asked for the image, in order
        self._wakeups: dict[str, Callable[[], None]] = {}
        self._groups: dict[Locality, SuperSeeder] = {}
        self._super_seeders: dict[str, SuperSeeder] = {}  # by reader
        self._lock = threading.Lock()
        self._references = 1
        self._fd = os.dup(fd)

    def add(self, pieces: Iterable[int]) -> None:
        """Record that these pieces are complete."""
        for piece in pieces:
            self._present.add(piece)
            self._arrived.append(piece)

    def arrived_since(self, known_count: int) -> tuple[int, ...]:
        """Return the pieces that arrived after the first ``known_count`` pieces.

        At most `ANNOUNCED_PIECES_MAX` pieces are returned.
        """
        return tuple(self._arrived[known_count : known_count + ANNOUNCED_PIECES_MAX])

    def add_chunks(self, piece: int, chunks: int) -> None:
        """Record that these chunks can be served, even if their piece is incomplete."""
        known = self._chunk_masks.get(piece, 0)
        if new := chunks & ~known & (1 << self.pieces.chunks_per_piece) - 1:
            self._chunk_masks[piece] = known | new
            self._chunk_arrivals.append((piece, new))

    def chunks_since(self, known_count: int) -> list[tuple[int, int]]:
        """Return the (piece, chunk mask) pairs that were added after the first ``known_count``."""
        return self._chunk_arrivals[known_count : known_count + ANNOUNCED_PIECES_MAX]

    def has_chunks(self, piece: int, chunks: int) -> bool:
        """Return whether the chunks that a bit mask selects in a piece can be served."""
        return self.has(piece) or not chunks & ~self._chunk_masks.get(piece, 0)

    def claim(self, pieces: Iterable[int]) -> None:
        """Record that this node has requested these pieces from another region."""
        self._claimed.extend(pieces)

    def claimed_since(self, known_count: int) -> list[int]:
        """Return the pieces that were claimed after the first ``known_count`` claims."""
        return self._claimed[known_count : known_count + ANNOUNCED_PIECES_MAX]

    def has(self, piece: int) -> bool:
        """Return whether a piece is complete on this node."""
        return piece in self._present

    def announce(self) -> None:
        """Wake the serving threads if they have anything to announce.

        Call this a few times per second.
        """
        count = len(self._arrived) + len(self._claimed) + len(self._chunk_arrivals)
        if self._announced == count:
            return
        self._announced = count
        with self._lock:
            wakeups = list(self._wakeups.values())
        for wake in wakeups:
            wake()

    def nodes_since(self, known_count: int) -> tuple[str, ...]:
        """Return the nodes that asked for the image after the first ``known_count`` nodes."""
        return tuple(self._nodes[known_count:])

    def join(self, reader: str, node: str, begin: Begin, wake: Callable[[], None]) -> bool:
        """Add a reader. Return False if the image already has too many readers.

        The other readers are told about `node` even if `node` is refused.

        :param reader: a name that is unique among the readers.
        :param begin: the reader's first message.
        :param wake: called when there may be new pieces to announce.
        """
        with self._lock:
            if node not in self._nodes:
                self._nodes.append(node)
            if len(self._wakeups) >= READERS_MAX:
                return False
            self._wakeups[reader] = wake
            if self.is_complete and begin.locality in SUPER_SEEDED:
                group = self._groups.setdefault(begin.locality, SuperSeeder(self.pieces.count))
                group.join(
                    reader, time.monotonic(), holder_index=begin.place, holder_count=begin.places
                )
                self._super_seeders[reader] = group
            return True

    def leave(self, reader: str) -> None:
        """Remove a reader."""
        with self._lock:
            del self._wakeups[reader]
            if (super_seeder := self._super_seeders.pop(reader, None)) is not None:
                super_seeder.leave(reader)

    def is_super_seeded(self, reader: str) -> bool:
        """Return whether a reader sees only the pieces that are offered to it."""
        return reader in self._super_seeders

    def record_received(self, reader: str, received: int) -> None:
        """Record the set of pieces that a reader reports having received."""
        if (super_seeder := self._super_seeders.get(reader)) is not None:
            with self._lock:
                super_seeder.record_received(reader, received, time.monotonic())

    def pieces_to_announce(self, reader: str, known_count: int) -> tuple[int, ...]:
        """Return the pieces to announce to a reader now.

        :param known_count: the number of pieces already announced to this reader.
        """
        if (super_seeder := self._super_seeders.get(reader)) is not None:
            with self._lock:
                return tuple(super_seeder.next_offers(reader, time.monotonic()))
        if self.is_complete:
            return tuple(range(known_count, self.pieces.count)[:ANNOUNCED_PIECES_MAX])
        return self.arrived_since(known_count)

    def read(self, piece: int, chunks: int, buffer: memoryview, count: int = 1) -> int:
        """Read chunks of `count` pieces consecutively into `buffer`; return the number of bytes.

        :param chunks: the bit mask of the chunks to read.
        :raises OSError: on a disk error, or if the file has been truncated.
        """
        length = 0
        for run, data_bytes in self.runs(piece, chunks, count):
            view = buffer[length : length + data_bytes]
            if os.preadv(self._fd, [view], run * self.manifest.chunk_bytes) < data_bytes:
                raise OSError(f"image {self.manifest.sha256} was truncated")
            length += data_bytes
        return length

    def fileno(self) -> int:
        """Return the descriptor, which is valid while the caller holds a reference."""
        return self._fd

    def runs(self, piece: int, chunks: int, count: int = 1) -> list[tuple[int, int]]:
        """Return the first chunk index and the byte length of each run of selected chunks."""
        piece_chunks = self.pieces.chunks_of(piece, count)
        if (
            piece_chunks and chunks == (1 << len(piece_chunks)) - 1
        ):  # the common case: the entire piece
            return [
                (
                    piece_chunks.start,
                    self.manifest.range_length(piece_chunks.start, piece_chunks.stop),
                )
            ]
        runs: list[tuple[int, int]] = []
        previous = -2
        for position, chunk in enumerate(piece_chunks):
            if not chunks >> position & 1:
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
        return self._references > 0

    def acquire(self) -> bool:
        """Take a reference until `release`; return False if the file is already closed."""
        with self._lock:
            if self._references:
                self._references += 1
            return self._references > 0

    def release(self) -> None:
        """Drop a reference; the last release closes the file. The creator holds one reference."""
        with self._lock:
            self._references -= 1
            if not self._references:
                os.close(self._fd)
