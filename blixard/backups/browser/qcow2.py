"""Reads the virtual disk of a qcow2 image that has no backing file.

Source: QEMU, docs/interop/qcow2.txt. QEMU's own tools need the complete image in a file, whereas
this reader fetches only the clusters that the caller reads.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from functools import lru_cache

import zstandard

from blixard.fileio.qcow2 import HEADER_READ_BYTES, decode_fields

_OFFSET_MASK = (1 << 56) - (1 << 9)
_COMPRESSED, _READS_AS_ZEROS = 1 << 62, 1
_SECTOR_BYTES = 512
_SUBCLUSTERS = 32
_ZSTD = 1


class Qcow2Reader:
    """Reads a qcow2 image. The methods raise ValueError if the image is damaged.

    :param read_file: takes an offset and a length, and returns those bytes of the image file.
    """

    def __init__(self, read_file: Callable[[int, int], bytes]) -> None:
        self._read_file = read_file
        self._header = decode_fields(read_file(0, HEADER_READ_BYTES))
        if not 9 <= self._header.cluster_bits <= 21:
            raise ValueError("invalid cluster size")
        self._cluster_bytes = 1 << self._header.cluster_bits
        self._cluster = lru_cache(maxsize=8)(self._read_cluster)

    def read(self, offset: int, length: int) -> bytes:
        """Return a range of the virtual disk, with zeros beyond the disk's end."""
        size, end = self._cluster_bytes, min(offset + length, self._header.size_bytes)
        data = b"".join(map(self._cluster, range(offset // size, -(-end // size))))
        return data[offset % size :][: max(0, end - offset)].ljust(length, b"\0")

    def _read_cluster(self, number: int) -> bytes:
        header, size = self._header, self._cluster_bytes
        entry_bytes = header.l2_entry_bytes
        l1_index, l2_index = divmod(number, size // entry_bytes)
        l2_table = self._number_at(header.l1_offset + 8 * l1_index) & _OFFSET_MASK
        if not l2_table:
            return bytes(size)
        entry_offset = l2_table + entry_bytes * l2_index
        entry = self._number_at(entry_offset)
        if entry & _COMPRESSED:
            return self._decompress(entry)
        if entry & _READS_AS_ZEROS or not entry & _OFFSET_MASK:
            return bytes(size)
        data = self._read_file(entry & _OFFSET_MASK, size)
        if not header.extended_l2:
            return data
        allocated, part = self._number_at(entry_offset + 8), size // _SUBCLUSTERS
        return b"".join(
            data[index * part : (index + 1) * part] if allocated >> index & 1 else bytes(part)
            for index in range(_SUBCLUSTERS)
        )

    def _decompress(self, entry: int) -> bytes:
        offset_bits, size = 70 - self._header.cluster_bits, self._cluster_bytes
        more_sectors, offset = divmod(entry % _COMPRESSED, 1 << offset_bits)
        stored = self._read_file(
            offset, (more_sectors + 1) * _SECTOR_BYTES - offset % _SECTOR_BYTES
        )
        try:
            if self._header.compression_type == _ZSTD:
                data = zstandard.ZstdDecompressor().stream_reader(stored).read(size)
            else:
                data = zlib.decompressobj(-zlib.MAX_WBITS).decompress(stored, size)
        except (zlib.error, zstandard.ZstdError):
            data = b""
        if len(data) != size:
            raise ValueError("a cluster cannot be decompressed")
        return data

    def _number_at(self, offset: int) -> int:
        return int.from_bytes(self._read_file(offset, 8))
