"""Erases saved guest memory that would become readable when a qcow2 disk grows.

An internal snapshot stores the guest's memory in the disk image, past the end of the virtual disk.
A revert maps that area into the active image, and QEMU does not clear the area when the disk grows,
so the guest could read the old memory. The area is overwritten before the disk grows, so a crash at
any point exposes nothing. The snapshot itself is not affected, because its clusters are
copy-on-write. Format: QEMU, docs/interop/qcow2.txt.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

from blixard.fileio.qcow2 import HEADER_READ_BYTES, MAGIC, V2_HEADER_BYTES, decode_fields
from blixard.hypervisor.host.files import translate_os_error
from blixard.model.errors import BlixardError, Code

_ENTRY = struct.Struct(">Q")
_OFFSET_MASK = 0x00FF_FFFF_FFFF_FE00
_MAX_CLUSTER_BITS, _MAX_L1 = 21, 1 << 22
_READS_AS_ZERO = 1
_WRITE_BYTES = 16 << 20
"""The most that one command erases. It is small because a running guest waits for each command."""


def erase_commands(path: Path) -> list[str]:
    """Return the qemu-io commands that erase the saved memory, if there is any.

    This call blocks.
    """
    try:
        with path.open("rb") as file:
            clusters = list(_saved_clusters(file.fileno()))
    except OSError as error:
        raise translate_os_error(error, f"reading {path}") from error
    except (EOFError, struct.error) as error:
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {path} is truncated") from error
    runs: list[tuple[int, int]] = []
    for offset, length in clusters:
        if runs and sum(runs[-1]) == offset and runs[-1][1] < _WRITE_BYTES:
            runs[-1] = runs[-1][0], runs[-1][1] + length
        else:
            runs.append((offset, length))
    return [f"write -q -b -P 0 {offset} {length}" for offset, length in runs]


def check_erased(path: Path) -> None:
    """Raise FAILED_PRECONDITION if saved memory is left.

    This check is needed because QEMU's monitor does not report a failed write.
    """
    if erase_commands(path):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot grow {path}: erasing the memory that a snapshot left in it failed. Check "
            "that its file system has free space",
        )


def _saved_clusters(fd: int) -> Iterator[tuple[int, int]]:
    """Yield (offset, length) of each non-zero cluster, relative to the saved memory's start."""
    data = os.pread(fd, HEADER_READ_BYTES, 0)
    if len(data) < V2_HEADER_BYTES:
        raise EOFError
    header = decode_fields(data)
    cluster_bits, l1_entries = header.cluster_bits, header.l1_entries
    if header.magic != MAGIC or cluster_bits > _MAX_CLUSTER_BITS or l1_entries > _MAX_L1:
        return  # QEMU rejects such an image with its own error
    cluster_bytes = 1 << cluster_bits
    table_span = cluster_bytes * (cluster_bytes // header.l2_entry_bytes)
    first = -(-header.size_bytes // table_span)  # the saved memory starts with the next L2 table
    zeros = bytes(cluster_bytes)
    tables = _read_table(fd, header.l1_offset + first * _ENTRY.size, max(0, l1_entries - first))
    for table_index, table in enumerate(tables):
        if not table & _OFFSET_MASK:
            continue
        entries = _read_table(fd, table & _OFFSET_MASK, cluster_bytes // _ENTRY.size)
        # With subclusters, a bitmap follows each entry. The whole cluster is erased regardless.
        for index, entry in enumerate(entries[:: header.l2_entry_bytes // _ENTRY.size]):
            file_offset = 0 if entry & _READS_AS_ZERO else entry & _OFFSET_MASK
            if file_offset and not zeros.startswith(os.pread(fd, cluster_bytes, file_offset)):
                yield table_index * table_span + index * cluster_bytes, cluster_bytes


def _read_table(fd: int, offset: int, count: int) -> list[int]:
    return [entry for (entry,) in _ENTRY.iter_unpack(os.pread(fd, count * _ENTRY.size, offset))]
