"""Lends a replica's disks to an incoming migration, and makes a VM's former disks a replica.

A lent disk is written by the migration, but has a rollback point (an internal snapshot of the
earlier content). The replica therefore stays valid until the migration has committed. See
docs/design/migration.md#migration-onto-a-replica.
"""

from __future__ import annotations

import math
import secrets
import time
from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.changes import ChangesBackend
from blixard.hypervisor.host.files import write_private
from blixard.hypervisor.host.shared_files import link_or_copy, unshare
from blixard.model.errors import BlixardError, Code
from blixard.replication.health import ReplicaHealth, file_stamp
from blixard.replication.index import (
    DiskFile,
    ReplicaCheckpoint,
    ReplicaDamagedError,
    ReplicaIndex,
)
from blixard.replication.replica import Replica
from blixard.replication.verifying import verify_all


async def lend(
    replica: Replica, backend: ChangesBackend, point: ReplicaCheckpoint, writable: Collection[str]
) -> None:
    """Check a replica after `Replica.load`, and let a migration write to its disks.

    :param point: the replica's newest completely received checkpoint.
    :param writable: the keys of the disks that the migration will write.
    :raises ReplicaDamagedError: if the replica is damaged.
    """
    if replica.index.deltas:
        await replica.merge(math.inf)
    else:
        await replica.check_structure(math.inf)
        if await _has_short_disk(replica, point):
            await replica.merge(0)
    # Verifying all data would delay the migration as much as copying the disks locally. The data is
    # therefore verified only if the files have changed unexpectedly, or a scrub (a full
    # verification) is pending for another reason.
    if not replica.health.verified_at:
        await verify_all(replica, point)
    files = tuple(point.disks[key].file for key in sorted(writable))
    for file in files:
        await backend.create_rollback_point(str(replica.directory / file))
    await replica.save(replace(replica.index, lent=files))


async def _has_short_disk(replica: Replica, point: ReplicaCheckpoint) -> bool:
    """Return whether a disk has grown without a write. Only a merge grows the replica's file."""
    for recorded in point.disks.values():
        async with replica.disks.backend.read_disk(str(replica.directory / recorded.file)) as disk:
            if disk.size_bytes < recorded.size_bytes:
                return True
    return False


async def take_back(replica: Replica, backend: ChangesBackend) -> None:
    """Undo the writes of a migration to a loaded replica, if its disks are lent. Idempotent.

    :raises ReplicaDamagedError: if a disk cannot be rolled back.
    """
    if (files := replica.index.lent) is UNSET:
        return
    paths = [replica.directory / file for file in files]
    for path in paths:
        # Copy the file if it has another hard link. That link may be a disk that was kept after a
        # failover, and the rollback must not change that disk.
        await in_thread(partial(unshare, path))
        try:
            await backend.roll_back(str(path))
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            raise ReplicaDamagedError(path, f"cannot be rolled back ({error.message})") from error
    await replica.save(replace(replica.index, lent=UNSET))
    for path in paths:
        await backend.delete_rollback_point(str(path))
    await in_thread(partial(replica.record_stamps, set(files)))


def unshare_disks(replica: Replica) -> None:
    """Replace a loaded replica's disk files with copies if they have other hard links. Blocking."""
    if files := replica.index.disk_files:
        for file in files:
            unshare(replica.directory / file)
        replica.record_stamps(files)


async def create_from_disks(
    replica: Replica, point: ReplicaCheckpoint, files: Mapping[str, Path], boot_state: bytes
) -> None:
    """Fill an empty replica with hard links to disk files that are no longer being written.

    The files are given by disk key: `ROOT_DISK_KEY` or a volume's UUID.
    """
    disks = {
        key: DiskFile(file=f"disk-{secrets.token_hex(8)}.qcow2", size_bytes=disk.size_bytes)
        for key, disk in point.disks.items()
    }

    def link() -> ReplicaHealth:
        write_private(replica.directory / point.boot_file, boot_state)
        for key, disk in disks.items():
            link_or_copy(files[key], replica.directory / disk.file)
        stamps = {disk.file: file_stamp(replica.directory / disk.file) for disk in disks.values()}
        # A guest has just used these files, so they count as verified. The files have no checksums
        # yet. Setting `position` starts a scrub (a background verification), which adds the
        # checksums.
        return ReplicaHealth(stamps=stamps, verified_at=time.time(), position=("", 0))

    await replica.save_health(await in_thread(link))
    await replica.save(ReplicaIndex(whole=replace(point, disks=disks)))
