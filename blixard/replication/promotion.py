"""Turns a replica into a VM's own disks, and decides how much is verified beforehand.

See docs/design/replication.md#verification-after-a-failover.
"""

from __future__ import annotations

import errno
import math
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks.checkpoint_names import new_checkpoint_name
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, make_directory, partial_path
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.replication import boot, unverified
from blixard.replication.health import ReplicaHealth, file_stamp
from blixard.replication.index import (
    ROOT_DISK_KEY,
    ReplicaCheckpoint,
    ReplicaDamagedError,
    checksum_file,
)
from blixard.replication.replica import Replica
from blixard.replication.unverified import UnverifiedDisk, UnverifiedDisks
from blixard.replication.verifying import verify_data, verify_size

SMALL_BYTES = 64 << 20
"""A replica up to this size is verified at once, which is as fast as preparing to do it later."""
_OVERDUE_INTERVALS = 2
"""A scrub begins after one interval, and may take another interval before it is overdue."""
_COPY_BYTES = 1 << 20


@dataclass(frozen=True, kw_only=True)
class PromotionPolicy:
    """The settings that decide whether a guest may start before all its data is verified."""

    always_verify: bool = False
    scrub_interval_seconds: float = 0

    def full_check_reason(self, health: ReplicaHealth, now: float) -> str:
        """Return why all data of a replica must be verified before its guest starts, or ''."""
        verified_at = health.verified_at or health.previously_verified_at
        if self.always_verify:
            return "vm.verify_before_failover is set"
        if health.damage is not None or not verified_at:
            return "the replica is suspect until a scrub has verified it"
        if not self.scrub_interval_seconds:
            return "scrubs are turned off"
        if abs(now - verified_at) > _OVERDUE_INTERVALS * self.scrub_interval_seconds:
            return "the replica's scrub is overdue"
        return ""


@dataclass
class PromotionProgress:
    """The current step of a promotion. `total_bytes` is 0 if the step cannot be measured."""

    step: str = "waiting for the replica"
    done_bytes: int = 0
    total_bytes: int = 0

    def begin(self, step: str, total_bytes: int = 0) -> None:
        """Begin the next step."""
        self.step, self.done_bytes, self.total_bytes = step, 0, total_bytes

    def advance(self, count: int) -> None:
        """Count bytes that the step has processed."""
        self.done_bytes += count


@dataclass(frozen=True)
class Promotion:
    """The two steps that promote a loaded replica. Each can be repeated after a crash.

    :param volumes: the UUIDs of the volumes to promote.
    :param disk_layout: where the disks go. The VM's other files go to `layout`.
    """

    replica: Replica
    point: ReplicaCheckpoint
    vm: VmRecord
    volumes: Collection[str]
    layout: Layout
    disk_layout: Layout
    progress: PromotionProgress

    async def check(self, policy: PromotionPolicy | None) -> None:
        """Check the structure, merge the deltas, and verify the data or leave a note to do so.

        :param policy: None verifies all data now.
        :raises ReplicaDamagedError: if the replica is damaged.
        """
        replica, progress, files = self.replica, self.progress, self.layout.vm(self.vm.uuid)
        await in_thread(partial(_check_destinations_free, self._destinations.values()))
        await in_thread(partial(unverified.remove, files))
        progress.begin("checking the structure of the disks")
        await replica.check_structure(math.inf)
        progress.begin("merging the last changes", sum(d.length for d in replica.index.deltas))
        await replica.merge(0, on_progress=progress.advance)
        size = await in_thread(replica.size_bytes)
        # Decide only now, because the checks above can make the replica suspect.
        reason = "" if policy is None else policy.full_check_reason(replica.health, time.time())
        if policy is None or reason or size <= SMALL_BYTES:
            progress.begin("verifying all data" + (f", because {reason}" if reason else ""), size)
            await verify_data(replica, self.point, progress.advance)
            return
        disks = tuple([await self._unverified_disk(key) for key in self._destinations])
        note = UnverifiedDisks(
            checkpoint=new_checkpoint_name(unverified.CHAIN), disks=disks, total_bytes=size
        )
        await in_thread(partial(unverified.write, files, note))

    async def install(self, read_only: Collection[str]) -> None:
        """Move the files into place, and track the writes to disks that are not verified yet.

        :param read_only: the UUIDs of the volumes that the guest cannot write.
        """
        files, destinations = self.layout.vm(self.vm.uuid), self._destinations
        note = await in_thread(partial(unverified.read, files))
        moves = {self.point.disks[key].file: path for key, path in destinations.items()}
        for key in () if note is None else destinations:
            moves[checksum_file(self.point.disks[key].file)] = files.checksums(key)
        self.progress.begin("moving the disks into place", await in_thread(self.replica.size_bytes))
        await in_thread(partial(self._install_files, moves))
        if note is None:
            return
        writable = [str(path) for key, path in destinations.items() if key not in read_only]
        await self.replica.disks.backend.begin_chain(self.vm.uuid, writable, note.checkpoint)
        stamps = await in_thread(
            lambda: {key: file_stamp(destinations[key]) for key in destinations.keys() & read_only}
        )
        await in_thread(partial(unverified.write, files, replace(note, read_only=stamps)))

    @property
    def _destinations(self) -> dict[str, Path]:
        volumes = (volume for volume in self.point.volumes if volume in self.volumes)
        root = {ROOT_DISK_KEY: self.disk_layout.vm(self.vm.uuid).disk}
        return root | {volume: self.disk_layout.volume(volume) for volume in volumes}

    async def _unverified_disk(self, key: str) -> UnverifiedDisk:
        replica, disk = self.replica, self.point.disks[key]
        await verify_size(replica, disk)
        async with replica.disks.open_checksums(self.point, key) as checksums:
            return UnverifiedDisk(
                key=key,
                size_bytes=disk.size_bytes,
                image_bytes=checksums.image_bytes,
                has_checksums=disk.file in replica.health.covered,
            )

    def _install_files(self, moves: Mapping[str, Path]) -> None:
        directory = self.replica.directory
        for name, destination in moves.items():
            if (directory / name).exists():
                make_directory(destination.parent)
                move_file(directory / name, destination, self.progress.advance)
            elif not destination.exists():
                raise ReplicaDamagedError(directory / name, "is missing")
            sync_directory(destination.parent)
        state, files = boot.read(directory, self.point), self.layout.vm(self.vm.uuid)
        make_directory(files.directory)
        nvram_tpm.write(files, state, secure_boot=self.vm.spec.secure_boot)


def needs_copy(layout: Layout, point: ReplicaCheckpoint) -> bool:
    """Return whether a promotion would have to copy disks to another file system. Blocking."""
    directories = [layout.replicas, layout.vms, *([layout.volumes] if point.volumes else [])]
    existing = (path if path.exists() else path.parent for path in directories)
    return len({path.stat().st_dev for path in existing}) > 1


def _check_destinations_free(destinations: Collection[Path]) -> None:
    for destination in destinations:
        if destination.exists():
            why = (
                f"cannot promote the replica: {destination} already exists and will not be "
                "overwritten"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, why)


def move_file(source: Path, destination: Path, on_progress: Callable[[int], None]) -> None:
    """Move a file. Across file systems it is copied, and zeros become holes."""
    try:
        source.rename(destination)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    else:
        return
    partial_path(destination).touch(PRIVATE_MODE)
    with source.open("rb") as old, partial_path(destination).open("wb") as new:
        while data := old.read(_COPY_BYTES):
            if data.count(0) == len(data):
                new.seek(len(data), 1)
            else:
                new.write(data)
            on_progress(len(data))
        new.truncate()
    commit_partial(destination)
    source.unlink()
