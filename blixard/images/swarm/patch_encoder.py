"""Encodes pieces of an image as delta patches for a reader (a fetching peer) on a slow link.

A patch refers to a base image: a similar image that both nodes have stored. A piece is a run of
chunks that is transferred together.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from blixard.dataplane.channel.ports import SendStats
from blixard.images.download.delta import make_patch, new_worker_pool
from blixard.images.download.delta_sources import Slice, split_at_clusters
from blixard.images.download.qcow2_clusters import (
    CompressedClusters,
    find_clusters,
    zlib_fingerprint,
)
from blixard.images.swarm import messages as m
from blixard.images.swarm.bandwidth import BandwidthEstimator
from blixard.images.swarm.patch_base import PatchBase
from blixard.images.swarm.shared import SharedImage

PATCH_BELOW_BYTES_PER_SECOND = 40_000_000
"""The link speed below which patches are sent.

One core creates patches at about this rate. On a faster link, plain chunks arrive sooner.
"""

RECOMPRESS_BELOW_BYTES_PER_SECOND = 20_000_000
"""The link speed below which compressed images are sent as patches of decompressed clusters.

This limit is lower than `PATCH_BELOW_BYTES_PER_SECOND` because the reader has to recompress the
clusters, which is the slowest step.
"""

_SIZE_RATIO_MAX = 0.95
_SKIPPED_PIECES_MAX = 15
"""The maximum number of consecutive pieces that are sent without an attempt to patch them.

Patching can fail to shrink a piece, for example if the data is already compressed. The encoder then
skips patching for the next pieces. The number of skipped pieces roughly doubles with each
consecutive failure.
"""


class PatchEncoder:
    """Decides whether one reader gets patches, and creates them.

    :param find_base: takes the SHA-256 hashes of the reader's base images. Returns one of those
        images, which `close` releases, or None if this node has none of them.
    """

    def __init__(
        self, shared: SharedImage, find_base: Callable[[tuple[str, ...]], PatchBase | None]
    ) -> None:
        self._shared = shared
        self._find_base = find_base
        self._base: PatchBase | None = None
        self._clusters: CompressedClusters | None = None
        self._reader_bases: tuple[str, ...] = ()
        self._can_recompress = False
        self._always_patch = False
        self._bandwidth = BandwidthEstimator()
        self._pieces_to_skip = 0
        self._pieces_skipped = 0
        self._pool = new_worker_pool()

    def set_reader_bases(self, message: m.PatchBases) -> None:
        """Record the reader's base images and preferences."""
        self._reader_bases = message.images
        self._can_recompress = message.packer == zlib_fingerprint()
        self._always_patch = message.sparing

    def update_bandwidth(self, stats: SendStats) -> None:
        """Update the estimate of the link speed. Call this before each piece."""
        self._bandwidth.update(stats)

    @property
    def is_link_fast(self) -> bool:
        """Whether the link has proved too fast for patches."""
        return self._bandwidth.is_settled and not self._is_slower_than(PATCH_BELOW_BYTES_PER_SECOND)

    def encode(
        self, piece: int, chunks: int, data: memoryview, announced: tuple[int, ...]
    ) -> tuple[m.Patches, bytes] | None:
        """Encode chunks of a piece as patches; return None if plain chunks are better.

        :raises OSError: on a disk error.
        """
        if not self._is_slower_than(PATCH_BELOW_BYTES_PER_SECOND):
            return None
        if self._base is None and self._reader_bases:
            self._open_base()
        if self._clusters is not None and not self._is_slower_than(
            RECOMPRESS_BELOW_BYTES_PER_SECOND
        ):
            return None
        if self._pieces_skipped < self._pieces_to_skip:
            self._pieces_skipped += 1
            return None
        if self._base is not None:
            self._base.wait()
        patches = list(self._pool.map(self._patch, self._slices(piece, chunks, data)))
        body = b"".join(patch for _, patch in patches)
        self._pieces_skipped = 0
        if len(body) >= len(data) * _SIZE_RATIO_MAX:
            self._pieces_to_skip = min(2 * self._pieces_to_skip + 1, _SKIPPED_PIECES_MAX)
            return None
        self._pieces_to_skip = 0
        base = "" if self._base is None else self._base.shared.manifest.sha256
        return m.Patches(piece, chunks, base, tuple(part for part, _ in patches), announced), body

    def close(self) -> None:
        """Stop the worker threads and release the base image."""
        self._pool.shutdown()
        if self._base is not None:
            self._base.shared.release()

    def _is_slower_than(self, bytes_per_second: int) -> bool:
        return self._always_patch or self._bandwidth.bytes_per_second < bytes_per_second

    def _open_base(self) -> None:
        """Open a base image that the reader has, and check whether recompression can be used."""
        self._base, self._reader_bases = self._find_base(self._reader_bases), ()
        if self._base is not None and self._can_recompress and self._shared.is_complete:
            clusters = find_clusters(self._shared.fileno(), self._shared.manifest.size_bytes)
            if clusters is not None and clusters.can_recompress():
                self._clusters = clusters

    def _slices(self, piece: int, chunks: int, data: memoryview) -> Iterator[Slice]:
        """Split the data into the units of patching: compressed clusters, or else chunks."""
        manifest, start = self._shared.manifest, 0
        for first, length in self._shared.runs(piece, chunks):
            run, start = data[start : start + length], start + length
            if self._clusters is not None:
                yield from split_at_clusters(self._clusters, first * manifest.chunk_bytes, run)
            else:
                for offset in range(0, length, manifest.chunk_bytes):
                    yield Slice(run[offset : offset + manifest.chunk_bytes])

    def _patch(self, file_slice: Slice) -> tuple[m.PatchPart, bytes]:
        """Return the patch for one slice, with its description.

        For a compressed slice, the patch encodes the decompressed content. If that patch is not
        smaller than the slice, the compressed bytes are encoded instead.
        """
        if file_slice.content is not None and self._base is not None:
            references, patch = self._base.patch(file_slice.content)
            if len(patch) < len(file_slice.data):
                stop = file_slice.start + len(file_slice.data)
                return m.PatchPart(
                    len(patch), references, len(file_slice.content), file_slice.start, stop
                ), patch
        data = bytes(file_slice.data)
        if file_slice.content is not None or self._base is None:
            references, patch = (), make_patch(data)
        else:
            references, patch = self._base.patch(data)
        return m.PatchPart(len(patch), references, len(data)), patch
