"""Checks that a storage pool is mounted and responds, before a loop touches a file in it.

A call on a hung mount cannot be interrupted. The control loops share their threads and their
connections to libvirt, so such calls would soon stall all VMs. Each step on a pool therefore begins
with a probe in a thread of its own, and a mount never has more than one probe outstanding.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from blixard.aiokit.abandonable import run_abandonable
from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.ceph.connection import CephConnection, connection_to
from blixard.hypervisor.contract.storage import DiskClient, DriverTable, ListedDisk
from blixard.hypervisor.host import pools as pool_files
from blixard.hypervisor.host.layout import Layout, root_of
from blixard.hypervisor.host.mounts import mount_ids, read_mount
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pool import LEGACY_HUNG_TEXT, PoolMount, PoolRecord, PoolSpec
from blixard.model.replicated.secret import ceph_key_of
from blixard.model.unused_data import HAS_DRIVE_OF, HAS_FORMER_DISKS
from blixard.reconcile.pools.paths import DiskPaths
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState
from blixard.state.pools import disks as pools
from blixard.state.pools.disks import StoredDisk
from blixard.state.pools.fencing import mount_of

T = TypeVar("T")

PROBE_SECONDS = 5.0
"""A pool that takes longer to respond counts as hung."""
POOL_CONCURRENCY = 4
"""How many VMs and volumes of one pool are worked on at a time."""


class HungPoolError(BlixardError):
    """A call on a pool's mount has not returned in time."""


class PoolAccess:
    """This node's access to its storage pools.

    :param data: the node's data directory.
    :param secrets: decrypts the keys of RBD pools.
    """

    def __init__(
        self,
        node: str,
        data: Layout,
        state: Callable[[], ClusterState],
        read_index: Callable[[], Awaitable[int]],
        drivers: DriverTable,
        secrets: SecretBox | None = None,
    ) -> None:
        self.drivers = drivers
        self.fenced_clients: set[str] = set()
        self._secrets = secrets
        self._node = node
        self._data = data
        self._state = state
        self._read_index = read_index
        self._calls: dict[tuple[str, str], tuple[float, asyncio.Task[Any]]] = {}
        self._slots: dict[frozenset[str], asyncio.Semaphore] = defaultdict(
            partial(asyncio.Semaphore, POOL_CONCURRENCY)
        )
        self._mounts: dict[str, PoolMount] = {}
        self._mount_ids: dict[str, tuple[str, ...]] = {}
        self.moving: set[str] = set()  # The UUIDs of the disks that this node is copying.

    @property
    def paths(self) -> DiskPaths:
        """The paths in the current state."""
        return DiskPaths(self._state(), self._node, self._data)

    def slots(self, disks: Iterable[StoredDisk]) -> asyncio.Semaphore | None:
        """Return the concurrency limit for work on these disks; None if none is in a pool."""
        names = frozenset(disk.location.pool for disk in disks) - {""}
        return self._slots[names] if names else None

    async def call(self, pool: PoolRecord, key: str, work: Callable[[], T]) -> T:
        """Run blocking `work` on a pool. If a call with this key is running, await it instead.

        :raises BlixardError: UNAVAILABLE with the pool's problem, if the work fails or hangs.
        """
        loop = asyncio.get_running_loop()
        now = loop.time()
        if (pool.id, key) not in self._calls:
            task = loop.create_task(run_abandonable(work, undo=lambda _: None, name="pool"))
            self._calls[pool.id, key] = now + PROBE_SECONDS, task
            task.add_done_callback(partial(self._forget, (pool.id, key)))
        deadline, task = self._calls[pool.id, key]
        await asyncio.wait({task}, timeout=max(deadline - now, 0))
        if not task.done():
            raise HungPoolError(Code.UNAVAILABLE, f"{pool.spec.path} {LEGACY_HUNG_TEXT}")
        try:
            result: T = task.result()
        except OSError as error:
            problem = pool_files.describe_error(pool.spec.path, error, self.last_mount(pool))
            raise BlixardError(Code.UNAVAILABLE, problem) from error
        return result

    async def examine(self, pool: PoolRecord, key: str, work: Callable[[], T]) -> T:
        """Like `call`, but do not await a call on an earlier mount, which may hang forever."""
        return await self.call(pool, self._key_on_mount(pool, key), work)

    async def notice_remount(self, pool: PoolRecord) -> None:
        """Check whether the pool was mounted again, for `examine`."""
        find = partial(mount_ids, Path(pool.spec.path))
        self._mount_ids[pool.id] = await self.call(pool, "mount IDs", find)

    async def probe(self, pool: PoolRecord, token: str) -> tuple[int, int]:
        """Return a pool's size and free space in MiB. Raises like `call`."""
        key = f"probe {token}"

        async def run(work: Callable[[], T]) -> T:
            if (pool.id, self._key_on_mount(pool, key)) in self._calls:
                # The outstanding probe may have seen a mount that has gone since.
                await self.examine(pool, key, work)
            return await self.examine(pool, key, work)

        return await self.drivers.of_pool(pool.spec).probe(pool, self._node, token, run)

    async def list_disks(self, pool: PoolRecord) -> list[ListedDisk]:
        """Call `StorageDriver.list_disks`. Raises like `call`."""
        run = partial(self.examine, pool, "disks")
        return await self.drivers.of_pool(pool.spec).list_disks(pool, self._node, run)

    async def clients(self, disk: StoredDisk) -> set[DiskClient]:
        """Call `StorageDriver.clients`. Raises like `call`."""
        path = str(self.paths.disk(disk))
        if (pool := self._state().pools.get(disk.location.pool)) is None:
            return await self.drivers.of_pool(PoolSpec()).clients(path, in_thread)
        run = partial(self.examine, pool, f"clients {path}")
        return await self.drivers.of_pool(pool.spec).clients(path, run)

    async def users(self, pool: PoolRecord, path: str) -> set[DiskClient]:
        """Return a disk's clients, except fenced clients and mirroring daemons."""
        run = partial(self.examine, pool, f"clients {path}")
        clients = await self.drivers.of_pool(pool.spec).clients(path, run)
        if not clients or pool.spec.capabilities.files:
            return clients
        harmless = await self.drivers.of_network_pool(pool.spec).mirror_clients(path)
        return {client for client in clients if client.id not in harmless | self.fenced_clients}

    async def read_mount(self, pool: PoolRecord, path: Path) -> PoolMount:
        """Return the mount that holds a directory of the pool. Raises like `call`."""
        mount = await self.examine(pool, f"mount {path}", partial(read_mount, path))
        self._mounts[pool.id] = mount
        return mount

    def last_mount(self, pool: PoolRecord) -> PoolMount:
        """Return the pool's mount as last seen, without touching the pool."""
        return self._mounts.get(pool.id) or mount_of(pool, self._node)

    async def blocker(self, names: Iterable[str]) -> str:
        """Return why this node cannot use all of the pools now, or ''."""
        for name in sorted(set(names) - {""}):
            pool = self._state().pools.get(name)
            if pool is None or self._node not in pool.verified:
                return pools.access_blocker(self._state(), [name], self._node)
            try:
                await self.probe(pool, pool.reports[self._node].token)
            except BlixardError as error:
                problem, reported = error.message, pool.reports[self._node].problem
                # Only the pool's loop has looked which drive is mounted in place of the right one.
                is_other_drive = HAS_DRIVE_OF in reported or HAS_FORMER_DISKS in reported
                if is_other_drive and not isinstance(error, HungPoolError):
                    problem = reported
                return pools.unavailable_message(name, self._node, problem)
        return ""

    async def require(self, disks: Iterable[StoredDisk]) -> None:
        """Raise UNAVAILABLE unless the pools of the disks are mounted and respond."""
        if reason := await self.blocker(disk.location.pool for disk in disks):
            raise BlixardError(
                Code.UNAVAILABLE, reason, retry_after=PROBE_SECONDS, reason=Reason.POOL_UNAVAILABLE
            )

    async def require_own(self, disks: Iterable[StoredDisk]) -> None:
        """Like `require`, and confirm with a quorum that shared disks still belong to this node.

        Call this before any step that can write to a disk. A node that returns from a partition or
        a reboot may have an old state, in which that node still owns disks that another node now
        uses.
        """
        disks = list(disks)
        await self.require(disks)
        if shared := [disk for disk in disks if disk.location.is_shared]:
            await self._read_index()
            for disk in shared:
                now = pools.find_disk(self._state(), disk.ref)
                if now is None or (now.node, now.location) != (self._node, disk.location):
                    message = f"{disk.description} has changed its node or its pool"
                    raise BlixardError(Code.CONFLICT, message)

    def find_connection(self, pool_id: str) -> CephConnection | None:
        """Return the connection to an RBD pool, for `Backend.use_rbd_pools`."""
        pool = next((pool for pool in self._state().pools.values() if pool.id == pool_id), None)
        if pool is None or not pool.ceph_key:
            return None
        assert self._secrets is not None
        key = self._secrets.open(pool.ceph_key, ceph_key_of(pool.id))
        return connection_to(pool.spec, pool.id, key)

    def id_of(self, name: str) -> str:
        """Return a pool's ID; '' for the data directory or an unknown pool."""
        pool = self._state().pools.get(name)
        return "" if pool is None else pool.id

    async def find_layout(self, pool_id: str) -> Layout | None:
        """Implement `blixard.replication.locations.PoolLookup`."""
        paths = self.paths
        for name, pool in paths.state.pools.items():
            if pool.id == pool_id and pool.spec.includes(self._node):
                if reason := await self.blocker([name]):
                    raise BlixardError(Code.UNAVAILABLE, reason, retry_after=PROBE_SECONDS)
                return paths.layout(name)
        return None

    async def available_layouts(self, *, with_shared: bool = False) -> list[Layout]:
        """Return the directory layouts of the pools that this node can use now.

        Shared pools are included only if `with_shared` is true.
        """
        paths = self.paths
        return [
            paths.layout(name)
            for name, pool in sorted(paths.state.pools.items())
            if pool.spec.capabilities.files
            if (with_shared or not pool.spec.shared) and not await self.blocker([name])
        ]

    async def require_local_layouts(self, files: Sequence[str] | None = None) -> list[Layout]:
        """Return the directory layouts of the non-shared pools where this node may have files.

        :param files: if given, only the pools that contain one of these paths count.
        :raises BlixardError: UNAVAILABLE unless all of those pools are mounted and respond.
        """
        paths = self.paths
        names = [
            name
            for name, pool in sorted(paths.state.pools.items())
            if not pool.spec.shared and self._node in pool.verified
            if files is None
            or any(Path(file).is_relative_to(root_of(pool, self._node)) for file in files)
        ]
        if reason := await self.blocker(names):
            raise BlixardError(Code.UNAVAILABLE, reason, retry_after=PROBE_SECONDS)
        return [paths.layout(name) for name in names]

    def _key_on_mount(self, pool: PoolRecord, key: str) -> str:
        return f"{key} {self._mount_ids.get(pool.id)}"

    def _forget(self, key: tuple[str, str], task: asyncio.Task[Any]) -> None:
        del self._calls[key]
        if not task.cancelled():
            # Retrieve the exception, because every caller may have stopped waiting, and asyncio
            # would then log the exception as never retrieved.
            task.exception()
