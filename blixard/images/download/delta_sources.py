"""Splits an image into numbered parts, which delta patches can refer to.

A part is a fixed-size chunk of the file or, in a compressed image, a decompressed qcow2 cluster.

Two versions of a compressed image share almost no bytes, but their decompressed qcow2 clusters are
largely the same.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

from blixard.images.download.qcow2_clusters import (
    CLUSTER_BYTES_MAX,
    CompressedClusters,
    find_clusters,
)
from blixard.images.formats.manifest import Manifest

_COMPRESSED_BYTES_MIN = 2048
"""Compressed clusters below this size are not patched, because the saving is not worth the time."""


class DeltaSource(Protocol):
    """An older image that patches refer to. The image is divided into parts, numbered from 0."""

    count: int

    def part_numbers(self) -> Sequence[int]:
        """Return the numbers of the parts that contain data."""

    def read(self, number: int) -> bytes:
        """Return the bytes of a part.

        :raises OSError: on a disk error.
        """

    def is_intact(self, number: int) -> bool:
        """Return whether a part is known to be unchanged since the image was stored."""


class ChunkSource:
    """The `DeltaSource` of an uncompressed image: each part is a chunk.

    :param fd: remains owned by the caller.
    """

    def __init__(self, manifest: Manifest, fd: int) -> None:
        self.count = manifest.count
        self._manifest = manifest
        self._fd = fd

    def part_numbers(self) -> Sequence[int]:
        """Return the indexes of the chunks that are not all zeros."""
        return [number for number in range(self.count) if not self._manifest.is_zero(number)]

    def read(self, number: int) -> bytes:
        """Return the bytes of a chunk."""
        length = self._manifest.length(number)
        return os.pread(self._fd, length, number * self._manifest.chunk_bytes)

    def is_intact(self, number: int) -> bool:
        """Return whether a chunk matches its digest."""
        try:
            return self._manifest.matches(number, self.read(number))
        except OSError:
            return False


class ClusterSource:
    """The `DeltaSource` of a compressed image: each part is a decompressed cluster."""

    def __init__(self, clusters: CompressedClusters) -> None:
        self.count = len(clusters.offsets)
        self._clusters = clusters

    def part_numbers(self) -> Sequence[int]:
        """Return the numbers of all clusters."""
        return range(self.count)

    def read(self, number: int) -> bytes:
        """Return the decompressed content of a cluster."""
        return self._clusters.read(number)[0]

    def is_intact(self, number: int) -> bool:
        """Return False, because a cluster cannot be proven intact.

        Even if the cluster's bytes are unchanged, the qcow2 tables that locate it may be corrupt.
        """
        return False


def open_delta_source(manifest: Manifest, fd: int) -> DeltaSource:
    """Return a stored image's parts. Every node divides and numbers an image in the same way.

    :raises OSError: on a disk error.
    """
    clusters = find_clusters(fd, manifest.size_bytes)
    return ChunkSource(manifest, fd) if clusters is None else ClusterSource(clusters)


class Slice(NamedTuple):
    """A range of a file's bytes and, if they are compressed, the content of their cluster.

    :param data: the bytes in the file.
    :param content: the decompressed cluster, or None if `data` is not treated as compressed. A
        slice can begin in the middle of a compressed cluster: when `content` is compressed again,
        `data` appears at offset ``start`` of the result.
    """

    data: memoryview
    content: bytes | None = None
    start: int = 0


def split_at_clusters(
    clusters: CompressedClusters, offset: int, data: memoryview
) -> Iterator[Slice]:
    """Split `data`, read at `offset` of a compressed image, at the cluster boundaries.

    No slice represents more than `CLUSTER_BYTES_MAX` of content.

    :raises OSError: on a disk error.
    """
    done, stop = offset, offset + len(data)
    for number in clusters.overlapping(offset, stop):
        begin = clusters.offsets[number]
        content, length = clusters.read(number)
        end = min(begin + length, stop)
        if length < _COMPRESSED_BYTES_MIN or end <= done:
            continue
        if begin > done:
            yield from _uncompressed_slices(data[done - offset : begin - offset])
            done = begin
        yield Slice(data[done - offset : end - offset], content, done - begin)
        done = end
    if done < stop:
        yield from _uncompressed_slices(data[done - offset :])


def _uncompressed_slices(data: memoryview) -> Iterator[Slice]:
    for start in range(0, len(data), CLUSTER_BYTES_MAX):
        yield Slice(data[start : start + CLUSTER_BYTES_MAX])
