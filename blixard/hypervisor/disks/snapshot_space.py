"""Finds the space that only one internal snapshot of a qcow2 file uses. Functions block.

QEMU does not report that figure. The active disk and each snapshot have an L1 table, which lists
L2 tables, which list clusters. Two of them can share a cluster only at the same guest offset, so
the tables are compared one position at a time. Format: QEMU, docs/interop/qcow2.txt.

A guest may be writing meanwhile, which makes the result approximate.
"""

from __future__ import annotations

import os
import struct
from collections import Counter
from itertools import zip_longest
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.qcow2 import HEADER_READ_BYTES, Qcow2Header, decode_fields
from blixard.hypervisor.disks.snapshot_ids import list_l1_tables
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code

_OFFSET_MASK = 0x00FF_FFFF_FFFF_FE00
_L1_ENTRIES_MAX = 4 << 20
_CLUSTER_BITS = range(9, 22)
_SUBCLUSTERS = 32


def exclusive_bytes(path: Path) -> dict[str, int]:
    """Return the space that the deletion of each snapshot would free, by name."""
    with file_errors(f"reading {path}"), closing_fd(_open(path)) as fd:
        snapshots = list_l1_tables(path, fd)
        if not snapshots:
            return {}
        header = decode_fields(os.pread(fd, HEADER_READ_BYTES, 0))
        tables = [*(table for _, table in snapshots), (header.l1_offset, header.l1_entries)]
        is_too_large = any(
            entries > _L1_ENTRIES_MAX or offset > _OFFSET_MASK for offset, entries in tables
        )
        if is_too_large or header.cluster_bits not in _CLUSTER_BITS:
            raise BlixardError(Code.FAILED_PRECONDITION, f"{path} is damaged")
        sizes = dict.fromkeys((name for name, _ in snapshots), 0)
        for l2_offsets in zip_longest(*(_read_l1(fd, *table) for table in tables), fillvalue=0):
            users = Counter(filter(None, l2_offsets))
            if any(users[offset] == 1 for offset in l2_offsets[:-1]):
                exclusive = _compare_l2_tables(fd, header, users)
                for (name, _), offset in zip(snapshots, l2_offsets, strict=False):
                    sizes[name] += exclusive.get(offset, 0)
        return sizes


def _open(path: Path) -> int:
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        return os.open(path, flags | os.O_NOATIME)  # A new access time would be a write.
    except PermissionError:
        return os.open(path, flags)


def _read(fd: int, offset: int, length: int) -> bytes:
    return os.pread(fd, length, offset).ljust(length, b"\0")


def _read_l1(fd: int, offset: int, entries: int) -> list[int]:
    table = struct.iter_unpack(">Q", _read(fd, offset, 8 * entries))
    return [entry & _OFFSET_MASK for (entry,) in table]


def _compare_l2_tables(fd: int, header: Qcow2Header, users: Counter[int]) -> dict[int, int]:
    """Return the space of each L2 table with one user, and of the clusters that only it lists."""
    cluster_bytes = 1 << header.cluster_bits
    tables = {offset: _read_l2(fd, header, offset) for offset in users}
    seen: set[int] = {0}
    shared: set[int] = {0}
    for clusters in tables.values():
        shared |= seen.intersection(clusters)
        seen.update(clusters)
    sizes = {}
    for offset, clusters in tables.items():
        if users[offset] == 1:
            bitmaps = map(clusters.__getitem__, clusters.keys() - shared)
            subclusters = sum(map(int.bit_count, bitmaps))
            sizes[offset] = cluster_bytes + subclusters * cluster_bytes // _SUBCLUSTERS
    return sizes


def _read_l2(fd: int, header: Qcow2Header, offset: int) -> dict[int, int]:
    """Return the bitmap of allocated subclusters for each cluster. The key 0 means no cluster.

    A terabyte has millions of entries, so no Python code runs for a single entry. The keys are only
    compared and the bits only counted, which works in either byte order.
    """
    table, step = bytearray(_read(fd, offset, 1 << header.cluster_bits)), header.l2_entry_bytes
    table[0::step] = table[7::step] = bytes(len(table) // step)  # the flags of each entry
    words = memoryview(table).cast("Q")
    if header.extended_l2:
        return dict(zip(words[::2], memoryview(table).cast("I")[3::4], strict=True))
    return dict.fromkeys(words, (1 << _SUBCLUSTERS) - 1)
