"""Reads the individually compressed clusters of a qcow2 image. Blocking.

Source: QEMU, ``docs/interop/qcow2.txt`` ("Compressed Clusters Descriptor"), and
``block/qcow2-threads.c`` for how zlib is used.
"""

from __future__ import annotations

import bisect
import os
import struct
import zlib
from array import array
from collections.abc import Iterator
from functools import cache

from blixard.fileio.qcow2 import Qcow2Header
from blixard.images.formats.detect import HEADER_BYTES
from blixard.images.formats.qcow2 import check_contained, validate_header
from blixard.model.errors import BlixardError

CLUSTER_BYTES_MAX = 1 << 16
"""The default cluster size of `qemu-img`. Larger clusters are not decompressed."""

_CLUSTERS_MAX = 250_000
_TABLES_MAX = 512  # an L2 table of 64 KiB maps 512 MiB
_SAMPLE_CLUSTERS = 8
_TABLE_OFFSET_MASK = 0x00FF_FFFF_FFFF_FE00
_WINDOW_BITS = -12  # without zlib's header


def compress_cluster(content: bytes) -> bytes:
    """Compress a cluster with the parameters that QEMU uses.

    The output equals QEMU's output only if this node's zlib is equivalent to the zlib that QEMU
    used; see `zlib_fingerprint`.
    """
    compressor = zlib.compressobj(zlib.Z_DEFAULT_COMPRESSION, zlib.DEFLATED, _WINDOW_BITS, 9)
    return compressor.compress(content) + compressor.flush()


@cache
def zlib_fingerprint() -> int:
    """Return a fingerprint of this node's zlib. Other versions may compress differently."""
    sample = b"".join(b"%d, " % (number * number) for number in range(7000))
    return zlib.crc32(compress_cluster(sample[:CLUSTER_BYTES_MAX]))


class CompressedClusters:
    """The compressed clusters of one file, in file order.

    :param fd: remains owned by the caller.
    :param offsets: the start offset of each cluster, ascending.
    """

    def __init__(self, fd: int, cluster_bytes: int, offsets: array[int]) -> None:
        self.cluster_bytes = cluster_bytes
        self.offsets = offsets
        self._fd = fd

    def read(self, number: int) -> tuple[bytes, int]:
        """Return a cluster's content and its compressed length, or ``(b"", 0)`` if it is invalid.

        :raises OSError: on a disk error.
        """
        start = self.offsets[number]
        compressed = os.pread(self._fd, self._max_length(number), start)
        decompressor = zlib.decompressobj(_WINDOW_BITS)
        try:
            content = decompressor.decompress(compressed, self.cluster_bytes + 1)
        except zlib.error:
            return b"", 0
        if len(content) != self.cluster_bytes or not decompressor.eof:
            return b"", 0
        return content, len(compressed) - len(decompressor.unused_data)

    def overlapping(self, start: int, stop: int) -> range:
        """Return the clusters that may overlap a byte range of the file."""
        first = bisect.bisect_right(self.offsets, start) - 1
        return range(max(0, first), bisect.bisect_left(self.offsets, stop))

    def compressed_bytes(self) -> int:
        """Return the approximate total compressed size."""
        return sum(map(self._max_length, range(len(self.offsets))))

    def can_recompress(self) -> bool:
        """Return whether `compress_cluster` reproduces a sample of the clusters exactly.

        :raises OSError: on a disk error.
        """
        for number in range(0, len(self.offsets), len(self.offsets) // _SAMPLE_CLUSTERS + 1):
            content, length = self.read(number)
            if not length or compress_cluster(content) != os.pread(
                self._fd, length, self.offsets[number]
            ):
                return False
        return True

    def _max_length(self, number: int) -> int:
        if number + 1 == len(self.offsets):
            return self.cluster_bytes
        return min(self.cluster_bytes, self.offsets[number + 1] - self.offsets[number])


def find_clusters(fd: int, size_bytes: int) -> CompressedClusters | None:
    """Return an image's compressed clusters, or None if they are unsuitable for delta transfer.

    A delta transfer compares the decompressed clusters of two images. The clusters are unsuitable
    if there are too many, or if they make up at most half of the file.

    The result is the same on every node that has the image.

    :raises OSError: on a disk error.
    """
    try:
        header = validate_header(os.pread(fd, HEADER_BYTES, 0))
        check_contained(header, size_bytes)  # a raw image may merely begin like a qcow2 image
    except BlixardError:
        return None
    if (
        1 << header.cluster_bits > CLUSTER_BYTES_MAX
        or header.extended_l2
        or header.compression_type
    ):
        return None
    offsets = set[int]()
    for table_number, table in enumerate(_l2_tables(fd, header)):
        # Bit 62 marks a compressed cluster. The width of the offset depends on the cluster size.
        offset_mask = (1 << 70 - header.cluster_bits) - 1
        offsets.update(entry & offset_mask for entry in table if entry >> 62 & 1)
        if table_number >= _TABLES_MAX or len(offsets) > _CLUSTERS_MAX:
            return None
    clusters = CompressedClusters(fd, 1 << header.cluster_bits, array("Q", sorted(offsets)))
    return clusters if 2 * clusters.compressed_bytes() > size_bytes else None


def _l2_tables(fd: int, header: Qcow2Header) -> Iterator[tuple[int, ...]]:
    """Yield each distinct L2 table."""
    entries = _table_entries(os.pread(fd, header.l1_entries * 8, header.l1_offset))
    for offset in sorted({entry & _TABLE_OFFSET_MASK for entry in entries} - {0}):
        yield _table_entries(os.pread(fd, 1 << header.cluster_bits, offset))


def _table_entries(table: bytes) -> tuple[int, ...]:
    count = len(table) // 8
    return struct.unpack_from(f">{count}Q", table)
