"""Copies the internal snapshots of a qcow2 file that a guest is writing to.

QEMU never changes a cluster or a table that belongs to a snapshot, so a plain copy of the file has
intact snapshots. The copy's current content, reference counts and bitmaps may be inconsistent, and
are therefore dropped. Format: QEMU, docs/interop/qcow2.txt, "Header".
"""

from __future__ import annotations

import os
import struct
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.qcow2 import HEADER_READ_BYTES, parse_header, without_bitmaps
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.disks.changes import rebuild_reference_counts
from blixard.hypervisor.disks.copy import copy_file
from blixard.hypervisor.disks.overlay import read_header
from blixard.model.errors import BlixardError, Code

# The offset of the active L1 table, and the offset and the clusters of the refcount table.
_TABLES = struct.Struct(">QQI")
_TABLES_OFFSET = 40
_ENTRY_BYTES = 8


async def copy_snapshots(source: Path, target: Path, on_progress: ProgressCallback) -> bool:
    """Create `target` with the snapshots of `source`, and with no current content of its own.

    No snapshot may be taken, deleted or reverted to meanwhile. Returns False if `on_progress`
    cancels. After an error, the caller removes `target`.
    """
    if not await copy_file(source, target, on_progress, expect_unchanged=False):
        return False
    await in_thread(partial(_keep_only_snapshots, target))
    await rebuild_reference_counts(target)
    old, new = [await in_thread(partial(read_header, path)) for path in (source, target)]
    if not (old and new) or (old.snapshots, old.snapshots_offset) != (
        new.snapshots,
        new.snapshots_offset,
    ):
        message = f"the copy of {source} has other snapshots than that file"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return True


def _keep_only_snapshots(path: Path) -> None:
    """Append an empty refcount table and an empty L1 table, and make the header refer to them."""
    with path.open("r+b") as file:
        # Do not leave the bitmaps to the repair. If `qemu-img check` drops their header extension,
        # it writes a header without any snapshots, and reports success.
        start = without_bitmaps(file.read(HEADER_READ_BYTES))
        file.seek(0)
        file.write(start)
        header = parse_header(start)
        cluster_bytes = 1 << header.cluster_bits

        def aligned(offset: int) -> int:
            return -(-offset // cluster_bytes) * cluster_bytes

        refcount_offset = aligned(file.seek(0, os.SEEK_END))
        l1_offset = refcount_offset + cluster_bytes
        file.truncate(aligned(l1_offset + header.l1_entries * _ENTRY_BYTES))
        file.seek(_TABLES_OFFSET)
        file.write(_TABLES.pack(l1_offset, refcount_offset, 1))
