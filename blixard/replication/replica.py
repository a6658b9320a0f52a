"""Stores the replica of one VM. The last complete checkpoint survives any interruption.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A piece
is the unit of transfer: some extents of one disk, with their data and a digest. A delta is a file
of received changes that are not merged into the replica's disks yet. A scrub reads a whole replica
and compares each block with its checksum.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import BulkJob, current_job
from blixard.hypervisor.bulk.space import describe_claims
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.check import QUICK_CHECK_BYTES
from blixard.hypervisor.host.files import make_directory, write_private
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.sizes import format_bytes
from blixard.replication import boot as boot_file
from blixard.replication import health as health_file
from blixard.replication import index as index_file
from blixard.replication.disks import OpenDisks, ReplicaDisks
from blixard.replication.health import FileStamp, ReplicaHealth, file_stamp
from blixard.replication.index import (
    ROOT_DISK_KEY,
    Delta,
    DiskFile,
    PartialCheckpoint,
    ReplicaCheckpoint,
    ReplicaDamagedError,
    ReplicaIndex,
    checksum_file,
)
from blixard.replication.pieces import DeltaWriter, Piece, read_piece

DELTAS_MAX = 8
"""Maximum number of deltas, including the delta being received."""
MERGE_DELTAS = 4
MERGE_BYTES = 256 << 20
"""The total size at which deltas are merged.

Deltas are also merged when their number reaches MERGE_DELTAS. Both limits keep a failover short,
because it must merge the remaining deltas.
"""
RESERVE_BYTES = 256 << 20
"""Disk space kept free for the node's own guests. Capped at 2% of the file system."""


class CheckpointWriter:
    """Receives the pieces of one checkpoint; created by `Replica.receive_checkpoint`."""

    def __init__(
        self, point: ReplicaCheckpoint, delta_disks: set[str], disks: OpenDisks, delta: DeltaWriter
    ) -> None:
        self._point = point
        self._delta_disks = delta_disks
        self._disks = disks
        self._delta = delta
        self.written_extents: dict[str, list[Extent]] = {key: [] for key in point.disks}

    async def put(self, piece: Piece, data: bytes | memoryview) -> None:
        """Write a verified piece to the delta or directly to a new disk."""
        recorded = self._point.disks.get(piece.disk)
        if recorded is None or not all(
            0 <= extent.offset < extent.offset + extent.length <= recorded.size_bytes
            for extent in piece.extents
        ):
            raise BlixardError(Code.INVALID_ARGUMENT, "a received piece is outside the VM's disks")
        if any(extent.offset % BLOCK_BYTES for extent in piece.extents):
            raise BlixardError(
                Code.INVALID_ARGUMENT, "a received piece is not aligned to block boundaries"
            )
        if piece.disk in self._delta_disks:
            await in_thread(partial(self._delta.add, recorded.file, piece, data))
        else:
            await self._disks.write(piece, data)
        self.written_extents[piece.disk] += piece.extents
        await current_job().advance(len(data))


class Replica:
    """An open replica, for one user at a time (see `ReplicaStore.open_replica`).

    Methods may raise OSError.
    """

    def __init__(self, disks: ReplicaDisks) -> None:
        self.disks = disks
        self.directory = disks.directory
        self.index = ReplicaIndex()
        self.health = ReplicaHealth()

    def load(self) -> None:
        """Read the index, run the cheap checks, and remove crash leftovers. Blocking.

        :raises ReplicaDamagedError: for a missing or truncated file, or a changed index or boot
            state.
        """
        self.health = health_file.read(self.directory)
        index_file.verify(self.directory)
        self.index = index = index_file.read(self.directory)
        if index.sealed is not None or not self.directory.exists():
            return
        deltas = (*index.deltas, *((index.arriving.delta,) if index.arriving else ()))
        min_sizes = {delta.file: delta.length for delta in deltas}
        min_sizes |= {name: stamp.size for name, stamp in self.health.stamps.items()}
        for name in sorted(index.files) if index.newest is not None else ():
            path = self.directory / name
            if not path.exists():
                raise ReplicaDamagedError(path, "is missing")
            if (size := path.stat().st_size) < min_sizes.get(name, 0):
                raise ReplicaDamagedError(
                    path, f"is truncated: it has {size} of {min_sizes[name]} bytes"
                )
        for point in filter(None, (index.whole, index.newest)):
            boot_file.read(self.directory, point)
        # Remove files only after the checks. An index from version 0.10.0 has no checksum, and if
        # it is damaged it could omit files that are needed.
        index_file.remove_unreferenced(self.directory, index)
        covered = {n for n in self.health.covered if (self.directory / checksum_file(n)).exists()}
        if lost := (self.health.covered - covered) & index.disk_files:
            self._write_health(
                replace(_with_scrub_requested(self.health), covered=self.health.covered - lost)
            )

    async def check_structure(self, up_to_bytes: float = 0) -> None:
        """Check the qcow2 structure of some of the disk files.

        A file is checked if it is at most `up_to_bytes` long, or if its length or modification time
        changed unexpectedly.

        An unexpected change also requests a scrub, since only a scrub can find what was changed.

        :raises ReplicaDamagedError: if the replica is damaged.
        """
        if (point := self.index.whole) is None:
            return
        stamps = await in_thread(partial(self._stamps, point.files))
        changed = {name for name, stamp in stamps.items() if stamp != self.health.stamps.get(name)}
        for key, disk in point.disks.items():
            if disk.file in changed or stamps[disk.file].size <= up_to_bytes:
                path = self.directory / disk.file
                base = str(self.disks.image_path(point.image)) if key == ROOT_DISK_KEY else ""
                if problem := await self.disks.backend.check_disk(str(path), base_path=base):
                    raise ReplicaDamagedError(path, problem)
        if changed:
            health = _with_scrub_requested(self.health)
            await self.save_health(replace(health, stamps=health.stamps | stamps))

    async def save_health(self, health: ReplicaHealth) -> None:
        """Replace what is known about the replica's integrity."""
        await in_thread(partial(self._write_health, health))

    async def discard(self) -> None:
        """Remove all data, so that the next checkpoint arrives in full."""
        await self.save(ReplicaIndex())
        await self.save_health(ReplicaHealth())

    async def save(self, index: ReplicaIndex) -> None:
        """Replace the index. This is the single commit point for changes to the replica."""

        def write() -> None:
            self._make_directory()
            index_file.write(self.directory, index)
            self.index = index

        await in_thread(write)

    def size_bytes(self) -> int:
        """Return the disk space that the replica's files use. Blocking."""
        return sum(path.stat().st_blocks * 512 for path in self.directory.iterdir())

    def assign_files(self, offered: ReplicaCheckpoint, new_disks: set[str]) -> ReplicaCheckpoint:
        """Return the sender's checkpoint with a file name for each disk.

        The disks in `new_disks` get new files, and the others keep their files.

        :raises BlixardError: CONFLICT if the sender offers only the changes of a disk, and this
            replica has no earlier version of that disk to apply them to.
        """
        previous = self.index.newest
        disks = {}
        for key, disk in offered.disks.items():
            old = None if previous is None else previous.disks.get(key)
            if key in new_disks:
                file = f"disk-{secrets.token_hex(8)}.qcow2"
            elif old is None or old.size_bytes > disk.size_bytes:
                raise BlixardError(
                    Code.CONFLICT,
                    f"this node has no replica of disk {key} that the changes can be applied to",
                )
            else:
                file = old.file
            disks[key] = DiskFile(file=file, size_bytes=disk.size_bytes)
        return replace(offered, disks=disks)

    @asynccontextmanager
    async def receive_checkpoint(
        self, point: ReplicaCheckpoint, plan: Mapping[str, list[Extent]], boot: bytes
    ) -> AsyncIterator[CheckpointWriter]:
        """Receive a checkpoint, and commit the data if the context exits without an error.

        If all of `plan` arrived, the checkpoint becomes the complete replica. Otherwise the missing
        extents are recorded for the next transfer.

        :param point: the result of `assign_files`.
        :param boot: the VM's encoded firmware variables and TPM state; ignored if the replica
            already has the same.
        """
        if len(self.index.deltas) >= DELTAS_MAX:
            await self.merge()
        index = self.index
        complete_files = set() if index.whole is None else index.whole.files
        delta_disks = {key for key, disk in point.disks.items() if disk.file in complete_files}
        delta = Delta(file=f"delta-{secrets.token_hex(8)}")
        if index.arriving is not None and delta_disks:
            delta = index.arriving.delta
        writer = DeltaWriter(self.directory, delta)
        try:
            job = current_job()
            await in_thread(partial(self._prepare, point, plan, delta_disks, boot, job))
            async with (
                self.disks.open_disks(point) as disks,
                job.writing(self.directory / delta.file),
            ):
                for key in point.disks.keys() - delta_disks:
                    await disks.writer(key)  # create the file even for an empty disk
                checkpoint_writer = CheckpointWriter(point, delta_disks, disks, writer)
                yield checkpoint_writer
            delta = await in_thread(writer.sync)
            missing = await in_thread(
                partial(_pending_extents, plan, checkpoint_writer.written_extents)
            )
            if written := {point.disks[key].file for key in point.disks.keys() - delta_disks}:
                await in_thread(partial(self.record_stamps, written))
            await self.save(
                _index_after(index, PartialCheckpoint(point=point, delta=delta, owed=missing))
            )
        except BaseException:
            await in_thread(self._clean_up)
            raise
        finally:
            writer.close()

    @property
    def is_merge_due(self) -> bool:
        """Whether the deltas have reached the count or size at which they are merged."""
        deltas = self.index.deltas
        return len(deltas) >= MERGE_DELTAS or sum(delta.length for delta in deltas) >= MERGE_BYTES

    async def merge(
        self,
        check_up_to_bytes: float = QUICK_CHECK_BYTES,
        *,
        on_progress: Callable[[int], None] = lambda count: None,
    ) -> None:
        """Check the disks, write the deltas to them, and grow them to their current sizes.

        :param check_up_to_bytes: only files up to this length have their structure checked. By
            default a very long file is left to the scrub, because checking its qcow2 tables would
            cost far more than merging the changes.
        :param on_progress: called with the size of each merged piece.
        :raises ReplicaDamagedError: if the replica is damaged.
        """
        index = self.index
        if index.whole is None:
            return
        await self.check_structure(check_up_to_bytes)
        files = index.whole.files
        async with self.disks.open_disks(index.whole) as disks:
            for key in index.whole.disks:
                await disks.writer(key)
            for delta in index.deltas:
                offset = 0
                while offset < delta.length:
                    read = partial(read_piece, self.directory, delta, offset)
                    file, piece, data, offset = await in_thread(read)
                    if file in files:  # otherwise the disk has since been replaced or removed
                        await disks.write(piece, data)
                    on_progress(len(data))
                    # The rate limit must not delay a failover, which waits for this merge.
                    await current_job().write_back(len(data))
        await in_thread(partial(self.record_stamps, files))
        if index.deltas:
            await self.save(replace(index, deltas=()))

    def _stamps(self, files: set[str]) -> dict[str, FileStamp]:
        return {name: file_stamp(self.directory / name) for name in files}

    def record_stamps(self, files: set[str]) -> None:
        """Record the length and modification time of disk files that were just written.

        Blocking.
        """
        health, recorded = self.health, self.index.disk_files
        stamps = {name: stamp for name, stamp in health.stamps.items() if name in recorded}
        self._write_health(
            replace(
                health,
                stamps=stamps | self._stamps(files),
                covered=(health.covered & recorded) | (files - recorded),
                verified_at=health.verified_at if recorded else time.time(),
            )
        )

    def _write_health(self, health: ReplicaHealth) -> None:
        if health != self.health:
            health_file.write(self.directory, health)
            self.health = health

    def _make_directory(self) -> None:
        if not self.directory.exists():
            make_directory(self.directory.parent)
            make_directory(self.directory)

    def _prepare(
        self,
        point: ReplicaCheckpoint,
        plan: Mapping[str, list[Extent]],
        delta_disks: set[str],
        boot: bytes,
        job: BulkJob,
    ) -> None:
        self._make_directory()
        self._check_free_space(plan, delta_disks, job)
        if point.boot_file not in self.index.files:
            write_private(self.directory / point.boot_file, boot)

    def _check_free_space(
        self, plan: Mapping[str, list[Extent]], delta_disks: set[str], job: BulkJob
    ) -> None:
        """Check free space. Data that goes to a delta counts twice, because merging copies it."""
        needed = sum(
            extent.length * (2 if key in delta_disks else 1)
            for key, parts in plan.items()
            for extent in parts
            if not extent.zero
        )
        stats = os.statvfs(self.directory)
        reserve = min(RESERVE_BYTES, stats.f_blocks * stats.f_frsize // 50)
        reserve += sum(delta.length for delta in self.index.deltas)
        free = max(stats.f_bavail * stats.f_frsize - reserve, 0)
        claimed = job.claim(self.directory.stat().st_dev, needed, free)
        if needed + claimed > free:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"not enough free space for the replica: the changes need {format_bytes(needed)} "
                f"in {self.directory.parent}{describe_claims(claimed)}",
            )

    def _clean_up(self) -> None:
        """Clean up after a failure.

        The index is read from disk, because the failed operation may already have replaced it.
        """
        if self.directory.exists():
            self.index = index_file.read(self.directory)
            index_file.remove_unreferenced(self.directory, self.index)


def _with_scrub_requested(health: ReplicaHealth) -> ReplicaHealth:
    """Return a copy of the health record that requests a scrub from the beginning."""
    return replace(health, verified_at=0.0, previously_verified_at=UNSET, position=None)


def _pending_extents(
    plan: Mapping[str, list[Extent]], done: Mapping[str, list[Extent]]
) -> dict[str, list[Extent]]:
    left = {key: extents.subtract(parts, done[key]) for key, parts in plan.items()}
    return {key: parts for key, parts in left.items() if parts}


def _index_after(index: ReplicaIndex, partial_checkpoint: PartialCheckpoint) -> ReplicaIndex:
    """Return the index after a checkpoint has arrived completely or in part."""
    if partial_checkpoint.owed:
        return replace(index, arriving=partial_checkpoint)
    builds_on = index.whole is not None and index.whole.files & partial_checkpoint.point.files
    deltas = (*index.deltas, partial_checkpoint.delta) if builds_on else ()
    return ReplicaIndex(
        whole=partial_checkpoint.point, deltas=tuple(delta for delta in deltas if delta.length)
    )
