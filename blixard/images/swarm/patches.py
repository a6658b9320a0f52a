"""Encodes pieces as patches for a reader on a slow link."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from blixard.dataplane.channel.ports import Taken
from blixard.images.download.delta import make_patch, workers
from blixard.images.download.delta_sources import Slice, slices
from blixard.images.download.qcow2_clusters import Clusters, find_clusters, packer
from blixard.images.swarm import messages as m
from blixard.images.swarm.older import Older
from blixard.images.swarm.shared import Shared
from blixard.images.swarm.wire import Wire

NARROW_BYTES_PER_SECOND = 40_000_000
"""About the patching throughput of one core. On a faster link, plain chunks arrive sooner."""

UNPACKED_BYTES_PER_SECOND = 20_000_000
"""Compressed images are sent as patches of their decompressed clusters only below this link speed,
because the reader has to recompress the clusters, which is the slowest step."""

_WORTHWHILE = 0.95
_MOST_LEFT_OUT = 15
"""After a piece that patching did not shrink, such as compressed data, some pieces are sent without
trying. That number doubles each time, up to this limit."""


class Patcher:
    """Decides whether one reader gets patches, and creates them.

    :param older_of: returns one of the given images with a reference held, or None if this node
        has none of them.
    """

    def __init__(self, shared: Shared, older_of: Callable[[tuple[str, ...]], Older | None]) -> None:
        self._shared = shared
        self._older_of = older_of
        self._older: Older | None = None
        self._clusters: Clusters | None = None
        self._alike: tuple[str, ...] = ()
        self._can_pack = False
        self._is_sparing = False
        self._wire = Wire()
        self._leaves_out = 0
        self._left_out = 0
        self._pool = workers()

    def heard(self, message: m.Alike) -> None:
        """Record the reader's base images and preferences."""
        self._alike = message.images
        self._can_pack = message.packer == packer()
        self._is_sparing = message.sparing

    def judge(self, taken: Taken) -> None:
        """Update the estimate of the link speed. Call this before each piece."""
        self._wire.judge(taken)

    def make(
        self, piece: int, chunks: int, data: memoryview, news: tuple[int, ...]
    ) -> tuple[m.Patches, bytes] | None:
        """Encode chunks of a piece as patches; return None if plain chunks are better.

        :raises OSError: on a disk error.
        """
        if not self._carries_at_most(NARROW_BYTES_PER_SECOND):
            return None
        if self._older is None and self._alike:
            self._open_older()
        if self._clusters is not None and not self._carries_at_most(UNPACKED_BYTES_PER_SECOND):
            return None
        if self._left_out < self._leaves_out:
            self._left_out += 1
            return None
        if self._older is not None:
            self._older.wait()
        made = list(self._pool.map(self._patch, self._slices(piece, chunks, data)))
        body = b"".join(patch for _, patch in made)
        self._left_out = 0
        if len(body) >= len(data) * _WORTHWHILE:
            self._leaves_out = min(2 * self._leaves_out + 1, _MOST_LEFT_OUT)
            return None
        self._leaves_out = 0
        base = "" if self._older is None else self._older.shared.manifest.sha256
        return m.Patches(piece, chunks, base, tuple(part for part, _ in made), news), body

    def close(self) -> None:
        """Stop the worker threads and release the base image."""
        self._pool.shutdown()
        if self._older is not None:
            self._older.shared.release()

    def _carries_at_most(self, bytes_per_second: int) -> bool:
        return self._is_sparing or self._wire.bytes_per_second < bytes_per_second

    def _open_older(self) -> None:
        """Open a base image that the reader has, and check whether recompression can be used."""
        self._older, self._alike = self._older_of(self._alike), ()
        if self._older is not None and self._can_pack and self._shared.shows_partly:
            clusters = find_clusters(self._shared.fileno(), self._shared.manifest.size_bytes)
            if clusters is not None and clusters.can_be_packed():
                self._clusters = clusters

    def _slices(self, piece: int, chunks: int, data: memoryview) -> Iterator[Slice]:
        """Split the data into the units of patching: compressed clusters, or else chunks."""
        manifest, start = self._shared.manifest, 0
        for first, length in self._shared.runs(piece, chunks):
            run, start = data[start : start + length], start + length
            if self._clusters is not None:
                yield from slices(self._clusters, first * manifest.chunk_bytes, run)
            else:
                for at in range(0, length, manifest.chunk_bytes):
                    yield Slice(run[at : at + manifest.chunk_bytes])

    def _patch(self, file_slice: Slice) -> tuple[m.Part, bytes]:
        """Patch a slice's decompressed content, unless the slice's own bytes are smaller."""
        if file_slice.content is not None and self._older is not None:
            references, patch = self._older.patch(file_slice.content)
            if len(patch) < len(file_slice.data):
                stop = file_slice.start + len(file_slice.data)
                return m.Part(
                    len(patch), references, len(file_slice.content), file_slice.start, stop
                ), patch
        data = bytes(file_slice.data)
        if file_slice.content is not None or self._older is None:
            references, patch = (), make_patch(data)
        else:
            references, patch = self._older.patch(data)
        return m.Part(len(patch), references, len(data)), patch
