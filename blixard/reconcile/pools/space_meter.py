"""Measures the space of this node's disks, snapshots and replicas when someone asks for it.

See docs/design/monitoring.md#disk-space.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice

from msgspec.structs import replace

from blixard.aiokit.abandonable import run_abandonable
from blixard.aiokit.pacing import compute, in_slices
from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.hypervisor.contract.storage import Measurement, StorageDriver
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolSpec
from blixard.model.requests import DiskSpaceKind, ListDiskSpaceRequest, MeasuredDisk
from blixard.model.vm import SnapshotState
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.pools.space_users import SpaceUser, select

WAIT_SECONDS = 1.0
"""How long callers wait for a pool's sizes, and then again for the sizes of its snapshots."""
FILE_SECONDS = 10.0
"""How long the size of a file that is in use stays valid."""
NETWORK_SECONDS = 300.0
"""The same for a disk that is not a file, whose measurement starts a program."""
SETTLE_SECONDS = 60.0
"""How long an idle disk may still change, for example while a replica merges its last changes."""
IDLE_SECONDS = 86_400.0
"""How long the size of an idle disk stays valid. Only an operator's own tools can change it."""
SCAN_PAUSE_FACTOR = 100
"""After a scan of a disk's snapshots, the next one waits this many times the scan's duration."""
STEP_TIMEOUT_SECONDS = 600.0
"""When to abandon a thread, which may be stuck in a mount that has since been replaced."""
_FILES_PER_STEP = 256
_DISK_KINDS = (DiskSpaceKind.ROOT_DISK, DiskSpaceKind.VOLUME, DiskSpaceKind.REPLICA)

_run = partial(run_abandonable, undo=lambda _: None, name="disk space")


@dataclass
class _Disk:
    """What is known about one disk or replica. Times are those of the event loop."""

    user: SpaceUser
    changed_at: float
    result: MeasuredDisk | None = None
    measurement: Measurement | None = None
    measured_at: float = -math.inf
    scanned: Measurement | None = None
    """The `measurement` that preceded the last scan of the snapshots."""
    next_scan_at: float = -math.inf

    def needs_measurement(self, now: float, valid_seconds: float) -> bool:
        if self.user.is_idle and self.measured_at >= self.changed_at + SETTLE_SECONDS:
            valid_seconds = IDLE_SECONDS
        return now >= self.measured_at + valid_seconds

    def needs_scan(self, now: float) -> bool:
        if self.measurement is None or self.scanned is self.measurement:
            return False
        is_unchanged = self.scanned == self.measurement and self.measurement.modified_ns is not None
        return not is_unchanged and now >= self.next_scan_at


class _Queue:
    """The waiting disks of one pool. A pool that hangs holds up only its own queues."""

    def __init__(self) -> None:
        self.disks: dict[str, _Disk] = {}
        self.worker: asyncio.Task[None] | None = None
        self.wait_until = 0.0


_Step = Callable[[str, list[_Disk]], Awaitable[None]]


class SpaceMeter:
    """Caches the measurements, and repeats one only if its disk can have changed."""

    def __init__(
        self,
        pools: PoolAccess,
        now_ms: Callable[[], int],
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._pools = pools
        self._now_ms = now_ms
        self._on_failure = on_failure
        self._disks: dict[str, _Disk] = {}
        self._queues: dict[tuple[str, _Step], _Queue] = {}
        self._is_closed = False

    async def close(self) -> None:
        """Stop measuring."""
        self._is_closed = True
        await cancel_and_wait_all([queue.worker for queue in self._queues.values() if queue.worker])

    async def read(self, ids: Collection[str], snapshots_of: Collection[str]) -> list[MeasuredDisk]:
        """Return the newest measurements, after a short wait for those that are out of date.

        :param ids: values of `SpaceUser.parts`.
        """
        await self._update_disks()
        now = asyncio.get_running_loop().time
        disks = [self._disks[disk_id] for disk_id in ids if disk_id in self._disks]
        pools = {disk.user.entry.pool for disk in disks}
        valid = {pool: FILE_SECONDS if self._has_files(pool) else NETWORK_SECONDS for pool in pools}
        stale = (
            disk for disk in disks if disk.needs_measurement(now(), valid[disk.user.entry.pool])
        )
        await self._enqueue(self._measure, stale)
        wanted = filter(None, map(self._disks.get, snapshots_of))
        await self._enqueue(self._scan, (disk for disk in wanted if disk.needs_scan(now())))
        return [disk.result for disk in disks if disk.result]

    async def _update_disks(self) -> None:
        """Bring the cache in line with the records."""
        paths = self._pools.paths
        request = ListDiskSpaceRequest(kinds=_DISK_KINDS, node=paths.node)
        users = {user.parts[0]: user for user in await compute(select, paths.state, request)}
        for disk_id in self._disks.keys() - users.keys():
            del self._disks[disk_id]
        now = asyncio.get_running_loop().time()
        async for disk_id, user in in_slices(users.items()):
            old = self._disks.get(disk_id)
            if old is not None and old.user.version == user.version:
                old.user = user
            else:
                # A new object, so that a measurement that is under way cannot pass as current.
                result = old.result if old else None
                if result and old and _snapshots_of(old.user) != _snapshots_of(user):
                    result = replace(result, snapshots={})
                self._disks[disk_id] = _Disk(user, now, result)

    async def _enqueue(self, step: _Step, disks: Iterable[_Disk]) -> None:
        """Queue the disks, and wait briefly. No caller waits for a queue that is already late."""
        now, queues = asyncio.get_running_loop().time(), set()
        for disk in () if self._is_closed else disks:
            pool = disk.user.entry.pool
            queue = self._queues.setdefault((pool, step), _Queue())
            queue.disks[disk.user.parts[0]] = disk
            queues.add(queue)
            if queue.worker is None or queue.worker.done():
                work = self._drain(pool, queue, step)
                queue.worker = spawn(work, name="disk space", on_failure=self._on_failure)
                queue.wait_until = now + WAIT_SECONDS
        if workers := [q.worker for q in queues if q.worker and q.wait_until > now]:
            await asyncio.wait(workers, timeout=max(queue.wait_until for queue in queues) - now)

    async def _drain(self, pool: str, queue: _Queue, step: _Step) -> None:
        count = _FILES_PER_STEP if step == self._measure and self._has_files(pool) else 1
        # Without its mount, a pool's directory would be empty or belong to another drive.
        while queue.disks and not await self._pools.blocker([pool]):
            batch = dict(islice(queue.disks.items(), count))
            with suppress(BlixardError, TimeoutError):
                async with asyncio.timeout(STEP_TIMEOUT_SECONDS):
                    await step(pool, list(batch.values()))
            for disk_id, disk in batch.items():
                if queue.disks[disk_id] is disk:
                    del queue.disks[disk_id]
        queue.disks.clear()

    async def _measure(self, pool: str, disks: list[_Disk]) -> None:
        now, paths = asyncio.get_running_loop().time(), self._pools.paths
        by_path = await compute(lambda: {_path(paths, disk.user): disk for disk in disks})
        measured = await self._driver(pool).measure(list(by_path), _run)
        now_ms = self._now_ms()
        for path, disk in by_path.items():
            disk.measured_at, disk.measurement = now, measured.get(path)
            if disk.measurement is None:
                disk.result, disk.scanned, disk.changed_at = None, None, now
                continue
            old = disk.result or MeasuredDisk(id=disk.user.parts[0])
            disk.result = replace(
                old, used_bytes=disk.measurement.used_bytes, measured_at_ms=now_ms
            )

    async def _scan(self, pool: str, disks: list[_Disk]) -> None:
        (disk,), now = disks, asyncio.get_running_loop().time
        started_at, measurement = now(), disk.measurement
        try:
            path = _path(self._pools.paths, disk.user)
            sizes = await self._driver(pool).measure_snapshots(path, _run)
        finally:
            # A damaged file is not read again until it changes.
            disk.scanned = measurement
            disk.next_scan_at = now() + (now() - started_at) * SCAN_PAUSE_FACTOR
        if disk.result is not None:
            # A snapshot omits a volume that is attached read-only.
            sizes = {name: sizes.get(name, 0) for name, _ in _snapshots_of(disk.user)}
            now_ms = self._now_ms()
            disk.result = replace(disk.result, snapshots=sizes, snapshots_measured_at_ms=now_ms)

    def _spec(self, pool: str) -> PoolSpec:
        record = self._pools.paths.state.pools.get(pool)
        return PoolSpec() if record is None else record.spec

    def _has_files(self, pool: str) -> bool:
        return self._spec(pool).capabilities.files

    def _driver(self, pool: str) -> StorageDriver:
        return self._pools.drivers.of_pool(self._spec(pool))


def _snapshots_of(user: SpaceUser) -> list[tuple[str, int]]:
    snapshots = user.vm.kept_snapshots if user.vm else ()
    return [(s.name, s.created_at_ms) for s in snapshots if s.state is SnapshotState.READY]


def _path(paths: DiskPaths, user: SpaceUser) -> str:
    if user.entry.kind is DiskSpaceKind.REPLICA:
        return str(paths.layout(user.entry.pool).replicas / user.uuid)
    layout = paths.disk_layout(user.entry.pool)
    is_volume = user.entry.kind is DiskSpaceKind.VOLUME
    return str(layout.volume(user.uuid) if is_volume else layout.root_disk(user.uuid))
