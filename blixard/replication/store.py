"""Manages the replicas that a node stores for other nodes' VMs, and promotes them in a failover.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A scrub
reads a whole replica and compares each block with its checksum. A run permit is the fencing token
(node and epoch) that allows one node to run a VM. The boot state is a VM's firmware variables and
TPM state.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.files import (
    MEDIA_ERRORS,
    file_errors,
)
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.replication import health as health_file
from blixard.replication import index as index_file
from blixard.replication import lending
from blixard.replication.disks import ReplicaDisks
from blixard.replication.health import ReplicaHealth
from blixard.replication.index import ReplicaCheckpoint, ReplicaDamagedError
from blixard.replication.locations import PoolLookup, ReplicaLocations, no_pools
from blixard.replication.promotion import Promotion, PromotionPolicy, PromotionProgress, needs_copy
from blixard.replication.replica import Replica
from blixard.replication.verifying import scrub_step

_UUID_GLOB = "-".join("?" * count for count in (8, 4, 4, 4, 12))
"""Glob for replica directories. Other entries, such as lost+found, are ignored."""

_log = structlog.get_logger(__name__)


def _do_nothing() -> None:
    pass


class ReplicaStore:
    """The replicas on this node. All methods raise only BlixardError.

    A replica that fails verification is marked as damaged, and `on_damage` is called. The replica's
    files may be the last copy of the VM's data, so they stay until the VM's node sends intact
    disks.

    :param image_path: returns the path of a root disk's base image, given the image's SHA-256.
    """

    def __init__(
        self,
        layout: Layout,
        backend: Backend,
        image_path: Callable[[str], Path],
        policy: PromotionPolicy | None = None,
        find_pool: PoolLookup = no_pools,
    ) -> None:
        self._locations = ReplicaLocations(layout, find_pool)
        self._policy = policy or PromotionPolicy()
        self._layout = layout
        self._backend = backend
        self._image_path = image_path
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._interrupts: dict[str, Callable[[], None]] = {}
        # The damage is also kept in memory, because writing the mark to a failing disk may fail.
        self._damage: dict[str, tuple[str, str]] = {}
        self.on_damage: Callable[[], None] = _do_nothing

    @asynccontextmanager
    async def open_replica(
        self, uuid: str, *, interrupt: Callable[[], None] = _do_nothing
    ) -> AsyncIterator[Replica]:
        """Lock a VM's replica for the duration of the block. The replica is not loaded yet.

        :param interrupt: called when another task requests the lock. The callback should end the
            block early.
        """
        async with self._lock(uuid, interrupt):
            directory = await self._locations.directory(uuid)
            yield Replica(ReplicaDisks(directory, self._backend, self._image_path))

    @asynccontextmanager
    async def _lock(
        self, uuid: str, interrupt: Callable[[], None] = _do_nothing
    ) -> AsyncIterator[None]:
        self._interrupts.get(uuid, _do_nothing)()
        async with self._locks.setdefault(uuid, asyncio.Lock()):
            self._interrupts[uuid] = interrupt
            try:
                with file_errors("storing the replica"):
                    yield
            finally:
                del self._interrupts[uuid]

    async def place(self, uuid: str, pool_id: str, *, unless: Callable[[], bool] = bool) -> None:
        """Choose a replica's pool, or the data directory for ''. A replica elsewhere is removed.

        :param unless: as in `remove`. A replica that is kept stays where it is.
        """
        with file_errors("reading the replica"):
            if (await self._locations.pool_id(uuid) or "") == pool_id:
                return
        async with self._lock(uuid):
            current = await self._locations.pool_id(uuid)
            if current is None or (current != pool_id and not unless()):
                await self._locations.remove(uuid)
                self._damage.pop(uuid, None)
                await self._locations.assign(uuid, pool_id)

    def is_busy(self, uuid: str) -> bool:
        """Return whether the replica is open, so that `open_replica` would interrupt its user."""
        lock = self._locks.get(uuid)
        return lock is not None and lock.locked()

    @property
    def damaged(self) -> Collection[str]:
        """The UUIDs of the VMs whose replicas this process knows to be damaged."""
        return self._damage.keys()

    @asynccontextmanager
    async def mark_if_damaged(self, replica: Replica) -> AsyncIterator[None]:
        """Mark the open replica as damaged if the `with` block finds damage, and re-raise."""
        try:
            try:
                yield
            except OSError as error:
                if error.errno not in MEDIA_ERRORS:
                    raise
                path = Path(error.filename or replica.directory)
                raise ReplicaDamagedError(path, f"cannot be read: {error.strerror}") from error
        except ReplicaDamagedError as error:
            uuid, damage = replica.directory.name, (error.path.name, error.cause)
            is_new = uuid not in self._damage and replica.health.damage is None
            self._damage[uuid] = damage
            with suppress(OSError):
                await replica.save_health(replace(replica.health, damage=damage))
            if is_new:
                _log.error("replica is damaged", uuid=uuid, error=error.message)
                self.on_damage()
            raise

    async def load(self, replica: Replica) -> None:
        """Load an open replica, and undo the writes of a migration that has not committed.

        :raises ReplicaDamagedError: if the replica is damaged, or was marked as damaged earlier.
        """
        async with self.mark_if_damaged(replica):
            await in_thread(replica.load)
            if replica.index.sealed is None:
                self._raise_if_marked(replica.directory, replica.health)
                await lending.take_back(replica, self._backend)

    async def lend(
        self, vm: VmRecord, sizes: Mapping[str, int], writable: Collection[str]
    ) -> tuple[str, dict[str, Path]]:
        """Let a migration write to the replica. Return its checkpoint, and its files by disk key.

        :param sizes: the virtual size that each disk must have, by key.
        :param writable: the keys of the disks that the migration will write.
        :raises BlixardError: with the reason why the replica cannot be used.
        """
        async with self.open_replica(vm.uuid) as replica, self.mark_if_damaged(replica):
            await self.load(replica)
            point = replica.index.whole
            if point is None or replica.index.sealed is not None or point.image != vm.image_sha256:
                raise BlixardError(Code.FAILED_PRECONDITION, "the replica is not complete")
            if {key: disk.size_bytes for key, disk in point.disks.items()} != sizes:
                why = "the VM's disks were resized or replaced after the replica's checkpoint"
                raise BlixardError(Code.FAILED_PRECONDITION, why)
            await lending.lend(replica, self._backend, point, writable)
            files = {key: replica.directory / disk.file for key, disk in point.disks.items()}
            return point.checkpoint, files

    async def take_back(self, uuid: str) -> None:
        """Undo the writes of a failed migration to the replica, if `lend` was called for it."""
        if await self.is_lent(uuid):
            async with self.open_replica(uuid) as replica:
                await self.load(replica)

    async def create_from_disks(
        self, uuid: str, point: ReplicaCheckpoint, files: Mapping[str, Path], boot_state: bytes
    ) -> int:
        """Make a replica from disk files that the VM no longer writes to. Return its size."""
        async with self.open_replica(uuid) as replica:
            await self.discard(replica)
            await lending.create_from_disks(replica, point, files, boot_state)
            return await in_thread(replica.size_bytes)

    async def unshare(self, uuid: str) -> None:
        """Replace the hard links that `create_from_disks` made with copies.

        Afterwards the original disk files can be written without changing the replica.
        """
        with suppress(ReplicaDamagedError):
            async with self.open_replica(uuid) as replica:
                await self.load(replica)
                await in_thread(partial(lending.unshare_disks, replica))

    async def is_lent(self, uuid: str) -> bool:
        """Return whether a migration may have written to the replica."""
        with suppress(ReplicaDamagedError), file_errors("reading the replica"):
            index = await in_thread(partial(index_file.read, await self._locations.directory(uuid)))
            return index.lent is not UNSET
        return False

    async def discard(self, replica: Replica) -> None:
        """Empty an open replica, which also removes its damage mark."""
        await replica.discard()
        self._damage.pop(replica.directory.name, None)

    async def health(self, uuid: str) -> ReplicaHealth | None:
        """Return the health of a replica that can be scrubbed; None if incomplete or damaged."""

        def read(directory: Path) -> ReplicaHealth | None:
            index, health = index_file.read(directory), health_file.read(directory)
            usable = index.whole is not None and index.sealed is None and health.damage is None
            return health if usable and index.lent is UNSET else None

        with suppress(ReplicaDamagedError), file_errors("reading the replica"):
            directory = await self._locations.directory(uuid)
            return None if uuid in self._damage else await in_thread(partial(read, directory))
        return None

    async def check(self, uuid: str, *, request_scrub: bool) -> None:
        """Check the files and the structure of a replica, but not the data in its disks."""
        with suppress(ReplicaDamagedError):
            async with self.open_replica(uuid) as replica, self.mark_if_damaged(replica):
                # Without an index, loading would delete all files and bypass the deletion gate.
                has_index = await in_thread(partial(index_file.exists, replica.directory))
                if not has_index or await self.is_lent(uuid):
                    return
                await self.load(replica)
                if replica.index.whole is not None and replica.index.sealed is None:
                    await replica.check_structure(math.inf)
                    if request_scrub:
                        await replica.save_health(health_file.with_routine_scrub(replica.health))

    async def scrub(self, uuid: str, budget_bytes: int) -> int:
        """Verify about `budget_bytes` more of a replica, and return the number of bytes read."""
        with suppress(ReplicaDamagedError):
            async with self.open_replica(uuid) as replica, self.mark_if_damaged(replica):
                if await self.is_lent(uuid):
                    return 0
                await self.load(replica)
                if replica.index.whole is not None and replica.index.sealed is None:
                    return await scrub_step(replica, replica.index.whole, budget_bytes)
        return 0

    def _raise_if_marked(self, directory: Path, health: ReplicaHealth) -> None:
        if (damage := self._damage.get(directory.name, health.damage)) is not None:
            raise ReplicaDamagedError(directory / damage[0], damage[1])

    async def relink(self, uuid: str, pool_id: str) -> None:
        """Note the pool of an existing replica, unless the node has another replica of the VM."""
        if uuid in await self.uuids():
            return  # Taking the lock would interrupt a transfer.
        async with self._lock(uuid):
            if await self._locations.pool_id(uuid) is None:
                await self._locations.assign(uuid, pool_id)

    async def uuids(self) -> set[str]:
        """Return the UUIDs of the VMs that have a replica directory here."""
        with file_errors("listing the replicas"):
            return await in_thread(
                lambda: {path.name for path in self._layout.replicas.glob(_UUID_GLOB)}
            )

    async def complete_checkpoint(self, uuid: str) -> ReplicaCheckpoint | None:
        """Return the checkpoint that `promote` would promote or has promoted, or None.

        :raises ReplicaDamagedError: if the replica is marked as damaged, or its index is corrupt.
        """
        with file_errors("reading the replica"):
            directory = await self._locations.directory(uuid)
            self._raise_if_marked(directory, await in_thread(partial(health_file.read, directory)))
            return (await in_thread(partial(index_file.read, directory))).whole

    async def directories(self, uuid: str) -> list[Path]:
        """Return the directories that `remove` deletes."""
        with file_errors("reading the replica"):
            return await self._locations.directories(uuid)

    async def remove(
        self,
        uuid: str,
        *,
        unless: Callable[[], bool] = bool,
        before: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Remove a VM's replica.

        `unless` is called while the replica is locked. If it returns True, the replica is kept.
        Otherwise `before` is awaited under the same lock, and may raise to keep the replica.
        """
        async with self._lock(uuid):
            if not unless():
                if before is not None:
                    await before()
                await self._locations.remove(uuid)
                self._damage.pop(uuid, None)

    async def promote(
        self,
        vm: VmRecord,
        volumes: Collection[str],
        *,
        read_only: Collection[str] = (),
        may_verify_later: bool = False,
        progress: PromotionProgress | None = None,
        pool: Layout | None = None,
    ) -> ReplicaCheckpoint:
        """Promote the complete replica to the VM's own root disk, volumes and boot state.

        The replica is checked first. A replica that is marked as damaged is still promoted if all
        its data is intact, because the read error that caused the mark may have been transient.
        Everything is durable on return. The call is idempotent, so repeat it after a failure.

        The promotion also fences the VM's previous node: this store accepts new replication data
        for the VM only with a permit epoch above `vm.permit_epoch`.

        :param volumes: the UUIDs of the volumes to promote. Other volumes are removed with the
            replica; a volume that is not in the replica gets no file.
        :param read_only: the UUIDs of the volumes that the guest cannot write.
        :param pool: the pool that gets the disks; None for the data directory.
        :param may_verify_later: whether the data may be left unread, if the policy allows that. The
            VM's directory then has the note of `blixard.replication.unverified`.
        :raises BlixardError: FAILED_PRECONDITION if there is no complete replica, it is damaged, or
            a file exists at a disk's destination; RESOURCE_EXHAUSTED for a full disk.
        """
        async with self.open_replica(vm.uuid) as replica:
            async with self.mark_if_damaged(replica):
                await in_thread(replica.load)
                await lending.take_back(replica, self._backend)
            if (point := replica.index.whole) is None:
                why = f"this node has no complete replica of VM {vm.name}"
                raise BlixardError(Code.FAILED_PRECONDITION, why)
            if replica.index.handed:
                return point
            promotion = Promotion(
                replica,
                point,
                vm,
                volumes,
                self._layout,
                pool or self._layout,
                progress or PromotionProgress(),
            )
            if replica.index.sealed is None:
                may_defer = may_verify_later and vm.uuid not in self._damage
                async with self.mark_if_damaged(replica):
                    await promotion.check(self._policy if may_defer else None)
                await replica.save(replace(replica.index, arriving=None, sealed=vm.permit_epoch))
            await promotion.install(read_only)
            await replica.save(replace(replica.index, handed=True))
            return point

    def full_read_reason(self, replica: Replica) -> str:
        """Return why a promotion would read all data of a loaded replica, or ''. Blocking."""
        layout = Layout(replica.directory.parent.parent)
        if replica.index.whole is not None and needs_copy(layout, replica.index.whole):
            return "the replicas are on a separate file system"
        return self._policy.full_check_reason(replica.health, time.time())
