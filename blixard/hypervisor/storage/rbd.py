"""The storage driver for RBD pools: a raw image in Ceph per disk.

See docs/design/storage.md#rbd-pools.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, suppress

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.ceph import secure_mode
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.contract.checkpoints import DiskWriter, Extent, LentConnection
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.contract.storage import BlockingRunner, DiskClient, ListedDisk, Measurement
from blixard.hypervisor.disks import extents, flatten
from blixard.hypervisor.disks.checkpoint_names import check_range
from blixard.hypervisor.disks.nbd import NbdClient
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.layout import UUID, draft_path
from blixard.hypervisor.storage import (
    rbd_bases,
    rbd_descriptions,
    rbd_fencing,
    rbd_retired,
    rbd_state,
)
from blixard.hypervisor.storage.copying import ExtentReader, base_bytes, first_error
from blixard.hypervisor.storage.rbd_health import RbdHealth
from blixard.hypervisor.storage.rbd_images import QEMU_LIMITS, QEMU_SANDBOX, RbdImage, list_images
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.pool import PoolRecord, PoolReport, PoolSpec

NAMESPACE_LIBVIRT_VERSION = 11_006_000
"""An older libvirt passes a namespace to QEMU as a part of the image's name."""
VersionLookup = Callable[[], Awaitable[int]]


def _no_pools(pool_id: str) -> CephConnection | None:
    return None


class RbdDriver:
    """Implements `NetworkStorageDriver`. A root disk is a clone of the pool's copy of its image."""

    def __init__(self, libvirt_version: VersionLookup | None = None) -> None:
        self._libvirt_version = libvirt_version
        self._supports_namespaces = False
        self._find_connection: Callable[[str], CephConnection | None] = _no_pools
        self._sizes: dict[str, int] = {}
        self._uploads = KeyedQueue()
        self._health = RbdHealth(self._pool_connection, self.prepare_host)
        self._fencing_slots = asyncio.Semaphore(rbd_fencing.CONCURRENCY)

    def use_pools(self, find_connection: Callable[[str], CephConnection | None]) -> None:
        """Implement `Backend.use_rbd_pools`."""
        self._find_connection = find_connection

    def image(self, path: str) -> RbdImage:
        """Return the image at a path. Every command on an image passes this check of ownership.

        Raises FAILED_PRECONDITION unless the image's name belongs to a pool of this cluster.
        """
        if (name := rbd_names.parse(path)) is None:
            raise invalid("path", f"{path!r} is not an RBD image of Blixard")
        connection = self._find_connection(name.pool_id)
        if connection is None or connection.pool_spec != name.ceph_pool:
            message = f"the disk {path} is not in an RBD pool of this cluster"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        return RbdImage(connection, name)

    def connection(self, path: str) -> CephConnection:
        """Return the connection to the pool of an image. Raises like `image`."""
        return self.image(path).connection

    def _pool_connection(self, pool: PoolRecord) -> CephConnection:
        if (connection := self._find_connection(pool.id)) is None:
            raise BlixardError(Code.FAILED_PRECONDITION, f"there is no pool {pool.spec.name}")
        return connection

    async def prepare_host(self, spec: PoolSpec) -> None:
        if spec.ceph_namespace and self._libvirt_version and not self._supports_namespaces:
            if await self._libvirt_version() < NAMESPACE_LIBVIRT_VERSION:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    "this node's libvirt cannot open disks in an RBD namespace: upgrade to libvirt "
                    "11.6 or later, or use a separate Ceph pool instead of a namespace",
                )
            self._supports_namespaces = True  # The pool must stay available while libvirtd is down.
        if spec.ceph_secure:
            await in_thread(secure_mode.install_configuration)

    async def examine(self, pool: PoolRecord, node: str) -> PoolReport:
        return await self._health.examine(pool, node)

    async def probe(
        self, pool: PoolRecord, node: str, token: str, run: BlockingRunner
    ) -> tuple[int, int]:
        return await self._health.probe(pool)

    async def list_disks(
        self, pool: PoolRecord, node: str, run: BlockingRunner
    ) -> list[ListedDisk]:
        names = (image.name for image in await list_images(self._pool_connection(pool)))
        return sorted(
            ListedDisk(name.path, name.key, is_volume=name.kind == rbd_names.VOLUME)
            for name in names
            if name.kind != rbd_names.BASE and UUID.fullmatch(name.key)
        )

    async def load_description(
        self, pool: PoolRecord, node: str, name: str, run: BlockingRunner
    ) -> bytes:
        return await rbd_descriptions.load(self._pool_connection(pool), name)

    async def save_description(
        self, pool: PoolRecord, node: str, name: str, content: bytes, run: BlockingRunner
    ) -> None:
        await rbd_descriptions.save(self._pool_connection(pool), name, content)

    async def clients(self, path: str, run: BlockingRunner) -> set[DiskClient]:
        return await rbd_fencing.list_clients(self.image(path))

    async def mirror_clients(self, path: str) -> set[str]:
        return await rbd_fencing.list_mirror_clients(self.image(path))

    async def fence(
        self,
        paths: Collection[str],
        client_ids: Collection[str],
        *,
        has_exited: bool,
        with_lock_owners: bool,
    ) -> set[str]:
        images = [self.image(path) for path in paths]
        async with self._fencing_slots:
            return await rbd_fencing.fence(
                images, client_ids, has_exited=has_exited, with_lock_owners=with_lock_owners
            )

    async def exists(self, path: str) -> bool:
        return await self.size(path) is not None

    async def size(self, path: str) -> int | None:
        self._sizes.pop(path, None)
        if (info := await self.image(path).info()) is not None:
            self._sizes[path] = info["size"]
        return self._sizes.get(path)

    async def last_size(self, path: str, run: BlockingRunner) -> int | None:
        return self._sizes.get(path) or await self.size(path)

    async def size_and_image(self, path: str, run: BlockingRunner) -> tuple[int | None, str]:
        return await self.size(path), ""  # The parent of a clone is in the pool.

    async def used_bytes(self, path: str) -> int:
        return await self.image(path).used_bytes() or 0

    async def measure(self, paths: Sequence[str], run: BlockingRunner) -> dict[str, Measurement]:
        measured = {}
        for path in paths:  # one program at a time, because nothing waits for the result
            with suppress(BlixardError):
                if (used_bytes := await self.image(path).used_bytes()) is not None:
                    measured[path] = Measurement(used_bytes)
        return measured

    async def measure_snapshots(self, path: str, run: BlockingRunner) -> dict[str, int]:
        return await self.image(path).exclusive_bytes()

    async def create_volume(self, path: str, size_bytes: int) -> None:
        if await self.image(path).create(size_bytes):
            self._sizes[path] = size_bytes

    async def create_root_disk(self, overlay: Overlay) -> bool:
        path, disk = overlay.path, self.image(overlay.path)
        if overlay.must_exist:
            if not await self.exists(path):
                raise BlixardError(Code.UNAVAILABLE, f"the disk {path} is missing from its pool")
            return False
        if not (image_bytes := await base_bytes(overlay)):  # The VM has an empty disk.
            return await disk.create(overlay.size_bytes)
        base = rbd_bases.base_of(disk, overlay)
        if not await disk.clone(base, rbd_bases.SNAPSHOT):
            if await self.exists(path):
                return False
            await self._uploads.run(base.name.spec, rbd_bases.upload(base, overlay))
            if not await disk.clone(base, rbd_bases.SNAPSHOT):
                message = f"the base image {base.name.spec} was removed during the creation"
                raise BlixardError(Code.UNAVAILABLE, message)
        if image_bytes < overlay.size_bytes:
            await disk.resize(overlay.size_bytes)
        self._sizes[path] = overlay.size_bytes
        return True

    async def create_volume_from_image(self, overlay: Overlay) -> None:
        """Implement `CheckpointBackend.create_volume_from_image`."""
        await self.create_volume(overlay.path, overlay.size_bytes)
        if await base_bytes(overlay):
            await rbd_bases.copy_image(overlay, self.image(overlay.path))

    async def export(self, path: str, fd: int, on_progress: ProgressCallback) -> bool:
        """Write a disk to an empty file in qcow2 format. Return False if `on_progress` cancels."""
        if (size_bytes := await self.size(path)) is None:
            raise self.image(path).missing_error()
        with self.image(path).block_node() as (node, configuration):
            return await flatten.convert(
                node,
                [configuration],
                fd,
                size_bytes,
                on_progress,
                sandbox=QEMU_SANDBOX,
                limits=QEMU_LIMITS,
                name=path,
            )

    async def grow(self, path: str, size_bytes: int) -> None:
        if (current_bytes := await self.size(path)) is None:
            raise self.image(path).missing_error()
        if current_bytes < size_bytes:
            del self._sizes[path]
            await self.image(path).resize(size_bytes)

    async def rename(self, path: str, target: str) -> None:
        self._sizes.pop(path, None)
        self._sizes.pop(target, None)
        if not await self.image(path).rename(self.image(target)):
            if await self.exists(path):
                raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {target} already exists")
            if not await self.exists(target):
                raise self.image(path).missing_error()

    async def remove_volume(self, path: str) -> None:
        self._sizes.pop(path, None)
        await self.image(path).remove()

    async def remove_root_disk(self, path: str) -> None:
        await self.remove_volume(path)
        await self.remove_volume(draft_path(path))
        await rbd_state.remove(self.image(path))

    async def remove_unused_bases(self, path: str, needed: Collection[str]) -> None:
        images = await list_images(self.connection(path))
        await rbd_retired.remove_unused(images)  # first, because they may be clones of a base
        await rbd_bases.remove_unused(images, needed)

    async def retire(self, path: str) -> None:
        self._sizes.pop(path, None)
        await rbd_retired.retire(self.image(path))

    async def snapshots(self, path: str) -> list[str]:
        return await self.image(path).named_snapshots()

    @asynccontextmanager
    async def open_reader(
        self, path: str, snapshot: str = "", since: str = ""
    ) -> AsyncIterator[ExtentReader]:
        """Open a disk or one of its snapshots, which a guest cannot change.

        :param since: an earlier snapshot, to list only the changes since then.
        """
        disk, size_bytes = self.image(path), self._sizes.get(path) or await self.size(path) or 0
        is_full_root_disk = not since and disk.name.kind == rbd_names.ROOT_DISK
        async with AsyncExitStack() as stack:
            with first_error():
                async with asyncio.TaskGroup() as group:  # each step starts a program
                    written = group.create_task(disk.written_extents(size_bytes, snapshot, since))
                    served = disk.serve("--read-only", snapshot=snapshot, lendable=True)
                    opened = group.create_task(stack.enter_async_context(served))
                    parent_bytes = await _parent_bytes(disk, snapshot) if is_full_root_disk else 0
            client = opened.result()
            # A root disk that has moved here is not a clone, so its image's size is unknown.
            covered_bytes = (parent_bytes or client.size_bytes) if is_full_root_disk else 0
            yield ExtentReader(
                client, written.result(), base_bytes=covered_bytes, incremental=bool(since)
            )
            with first_error():
                async with asyncio.TaskGroup() as group:
                    group.create_task(_require_snapshot(disk, snapshot))
                    await stack.aclose()

    @asynccontextmanager
    async def open_writer(
        self, path: str, size_bytes: int, base: Overlay | None
    ) -> AsyncIterator[DiskWriter]:
        disk = self.image(path)
        if base is None:
            await self.create_volume(path, size_bytes)
        else:
            await self.create_root_disk(replace(base, path=path, size_bytes=size_bytes))
        await self.grow(path, size_bytes)
        async with disk.serve("--discard=unmap", lendable=True) as client:
            yield _Writer(client, await base_bytes(base))
            await client.flush()

    async def create_snapshot(self, path: str, name: str) -> None:
        disk = self.image(path)
        if not await disk.create_snapshot(name):
            await disk.delete_snapshot(name)
            await disk.create_snapshot(name)

    async def delete_snapshot(self, path: str, name: str) -> None:
        await self.image(path).delete_snapshot(name)

    async def revert_snapshot(self, path: str, name: str) -> None:
        self._sizes.pop(path, None)
        await self.image(path).roll_back(name)

    async def save_state(
        self, path: str, kind: str, epoch: int, content: bytes, run: BlockingRunner
    ) -> None:
        await rbd_state.save(self.image(path), kind, epoch, content)

    async def load_state(self, path: str, kind: str) -> bytes:
        return await rbd_state.load(self.image(path), kind)


class _Writer:
    """Implements `DiskWriter`.

    Within the base image, only changes are written. Any write would give the clone its own copy of
    a whole object, and most of a root disk usually equals its base image.
    """

    def __init__(self, client: NbdClient, base_bytes: int) -> None:
        self._client = client
        self._base_bytes = base_bytes

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        check_range(offset, len(data), self._client.size_bytes)
        if offset >= self._base_bytes or await self._client.read(offset, len(data)) != data:
            await self._client.write(offset, data)

    async def zero(self, offset: int, length: int) -> None:
        size_bytes = self._client.size_bytes
        check_range(offset, length, size_bytes, max_length=size_bytes)
        whole, base = [Extent(offset, length)], [Extent(0, self._base_bytes)]
        for start, count, _ in extents.split_for_reading(extents.intersect(whole, base)):
            if await self._client.read(start, count) != bytes(count):
                await self._client.zero(start, count)
        for start, count, _ in extents.subtract(whole, base):
            await self._client.zero(start, count)

    async def flush(self) -> None:
        await self._client.flush()

    async def allocate(self, extents: Sequence[Extent]) -> bool:
        return False

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        return self._client.lend(self._base_bytes)


async def _require_snapshot(disk: RbdImage, snapshot: str) -> None:
    """Ceph does not tell a reader that its snapshot has been deleted, and may return other data."""
    if snapshot and await disk.info(snapshot) is None:
        message = (
            f"the snapshot {snapshot!r} of {disk.name.path} was deleted while it was being read"
        )
        raise BlixardError(Code.CONFLICT, message)


async def _parent_bytes(disk: RbdImage, snapshot: str) -> int:
    """Return how much of an image its parent covers; 0 if the image is not a clone."""
    info = await disk.info(snapshot) or {}
    return int(info.get("parent", {}).get("overlap", 0))
