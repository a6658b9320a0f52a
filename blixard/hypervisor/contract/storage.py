"""Defines the interface of a storage driver, which stores the disks of one kind of pool.

A disk is identified by its *path*: the absolute path of a qcow2 file, or ``rbd:CEPH_POOL/IMAGE``.
Callers get paths from `blixard.hypervisor.host.layout`, and never open them. Every driver passes
``tests/hypervisor/contract/test_storage.py``. `blixard.model.pool_drivers` declares what differs.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple, Protocol

from blixard.hypervisor.contract.checkpoints import DiskReader, DiskWriter
from blixard.hypervisor.contract.domain import Overlay
from blixard.model.pool import PoolRecord, PoolReport, PoolSpec

BlockingRunner = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Runs a driver's blocking file operation in a thread, and may give up on a mount that hangs."""


class DiskClient(NamedTuple):
    """A process that has a disk open. Both fields are '' if the storage does not identify it.

    :param id: identifies the client for `NetworkStorageDriver.fence`.
    :param host: the IP address from which the client has connected to the storage.
    """

    id: str = ""
    host: str = ""


class ListedDisk(NamedTuple):
    """A disk that was found in a pool. `uuid` is that of the volume, or of the root disk's VM."""

    path: str
    uuid: str
    is_volume: bool


class Measurement(NamedTuple):
    """A disk's `used_bytes`. `modified_ns` is the time of its last write; None if unknown."""

    used_bytes: int
    modified_ns: int | None = None


class StorageDriver(Protocol):
    """Creates, measures, reads, writes and removes disks.

    Every call that changes a disk is idempotent, and its result is durable on return. Unless a
    method says otherwise, no guest may be using a disk that the method changes or opens.

    Every method raises BlixardError: UNAVAILABLE if the storage does not respond,
    RESOURCE_EXHAUSTED if it is full, and FAILED_PRECONDITION if a needed disk is missing.
    """

    async def probe(
        self, pool: PoolRecord, node: str, token: str, run: BlockingRunner
    ) -> tuple[int, int]:
        """Return a pool's size and free space in MiB, or raise why `node` cannot use the pool.

        The call is cheap enough to precede every step. `token` is that of the node's `PoolReport`.
        """

    async def list_disks(
        self, pool: PoolRecord, node: str, run: BlockingRunner
    ) -> list[ListedDisk]:
        """Return the root disks and volumes that `node` sees in a pool, sorted by path.

        Base images, and disks with a temporary name, are omitted.
        """

    async def load_description(
        self, pool: PoolRecord, node: str, name: str, run: BlockingRunner
    ) -> bytes:
        """Return the content of a description in a pool; b'' if there is none."""

    async def save_description(
        self, pool: PoolRecord, node: str, name: str, content: bytes, run: BlockingRunner
    ) -> None:
        """Replace a description atomically, or remove it for b''. Its disk need not exist."""

    async def clients(self, path: str, run: BlockingRunner) -> set[DiskClient]:
        """Return the processes on any host that have a disk open for writing.

        A dead client is included until the storage gives up on the client. On NFS, the query has
        the side effect that `blixard.hypervisor.host.locks.is_locked` describes.
        """

    async def exists(self, path: str) -> bool:
        """Return whether a disk exists."""

    async def size(self, path: str) -> int | None:
        """Return a disk's virtual size in bytes; None if the disk does not exist."""

    async def last_size(self, path: str, run: BlockingRunner) -> int | None:
        """Like `size`, but cheap: the result may lack a change that another host has made."""

    async def size_and_image(self, path: str, run: BlockingRunner) -> tuple[int | None, str]:
        """Return a disk's `size`, and the path of the image that a node needs for it, or ''."""

    async def used_bytes(self, path: str) -> int:
        """Return the space that a disk and its snapshots take up; 0 for a missing disk."""

    async def measure(self, paths: Sequence[str], run: BlockingRunner) -> dict[str, Measurement]:
        """Measure disks, which guests may be using. A disk that cannot be measured is omitted.

        The directory of a replica counts as one disk.
        """

    async def measure_snapshots(self, path: str, run: BlockingRunner) -> dict[str, int]:
        """Return the bytes that only one snapshot uses, by name. A guest may be using the disk.

        The work grows with the disk's size and with the number of its snapshots.
        """

    async def create_volume(self, path: str, size_bytes: int) -> None:
        """Create an empty disk without a base image. An existing disk is left unchanged."""

    async def create_root_disk(self, overlay: Overlay) -> bool:
        """Create a disk with the content of its base image, unless the disk exists.

        Returns whether the disk was created. After an interruption, the disk can be smaller than
        requested.
        """

    async def grow(self, path: str, size_bytes: int) -> None:
        """Grow a disk, unless it is already as large. The new part reads as zeros."""

    async def rename(self, path: str, target: str) -> None:
        """Give a disk an unused path of the same kind in its pool."""

    async def remove_volume(self, path: str) -> None:
        """Remove a volume and its snapshots, if it exists."""

    async def remove_root_disk(self, path: str) -> None:
        """Remove a root disk in a pool, with its snapshots and its saved state, if it exists."""

    async def remove_unused_bases(self, path: str, needed: Collection[str]) -> None:
        """Remove the copies of base images that no disk in the pool of `path` depends on.

        :param needed: the SHA-256 of each image to keep, because a disk may be about to use it.
        """

    def open_reader(self, path: str) -> AbstractAsyncContextManager[DiskReader]:
        """Open a disk for copying. The reader's extents suffice for a copy onto zeros.

        For a root disk, the extents also suffice for a copy onto the disk's base image.
        """

    def open_writer(
        self, path: str, size_bytes: int, base: Overlay | None
    ) -> AbstractAsyncContextManager[DiskWriter]:
        """Implement `CheckpointBackend.write_disk`."""

    async def create_snapshot(self, path: str, name: str) -> None:
        """Take a snapshot of a disk, replacing any snapshot of that name."""

    async def delete_snapshot(self, path: str, name: str) -> None:
        """Delete a snapshot, if the disk exists and has it."""

    async def revert_snapshot(self, path: str, name: str) -> None:
        """Give a disk the content and the size of a snapshot. All snapshots are kept."""

    async def save_state(
        self, path: str, kind: str, epoch: int, content: bytes, run: BlockingRunner
    ) -> None:
        """Store data that another host needs in order to take over a root disk in a pool.

        Older epochs of that kind are removed. The guest may be running.
        """

    async def load_state(self, path: str, kind: str) -> bytes:
        """Return the data that was saved with the highest epoch; b'' if there is none."""


class NetworkStorageDriver(StorageDriver, Protocol):
    """A driver without the capability `files`, whose storage identifies its pools and clients.

    A file system does neither, so the nodes of a directory pool exchange token files and test each
    other's locks instead.
    """

    async def prepare_host(self, spec: PoolSpec) -> None:
        """Let this host's guests use a pool's settings, or raise FAILED_PRECONDITION."""

    async def snapshots(self, path: str) -> list[str]:
        """Return the names of a disk's snapshots, including an operator's, without checkpoints."""

    async def retire(self, path: str) -> None:
        """Free the path of a disk that has been replaced, without destroying its `snapshots`.

        The disk is removed if possible, and otherwise renamed. `remove_unused_bases` tries again.
        """

    async def examine(self, pool: PoolRecord, node: str) -> PoolReport:
        """Ask the storage for a pool's state now. `probe` answers from the latest result."""

    async def mirror_clients(self, path: str) -> set[str]:
        """Return the IDs of the storage's own mirroring daemons, which keep disks open to read."""

    async def fence(
        self,
        paths: Collection[str],
        client_ids: Collection[str],
        *,
        has_exited: bool,
        with_lock_owners: bool,
    ) -> set[str]:
        """Make the storage reject these clients, and release their locks on the disks.

        Returns the IDs of the fenced clients.

        :param has_exited: whether the clients' process has ended, so that the fencing may expire.
        :param with_lock_owners: whether to also fence the clients that have locked a disk.
        """


class DriverTable(Protocol):
    """Selects the driver of a pool."""

    def of_pool(self, spec: PoolSpec) -> StorageDriver:
        """Return the driver of any pool."""

    def of_network_pool(self, spec: PoolSpec) -> NetworkStorageDriver:
        """Return the driver of a pool without the capability `files`."""
