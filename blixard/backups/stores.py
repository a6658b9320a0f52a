"""Manages a node's configured backup stores. Callers refer to a store by name, never by path."""

from __future__ import annotations

import asyncio
import hashlib
import random
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.backups import marks
from blixard.backups.claims import Claim
from blixard.backups.health import StoreHealth, read_health
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import StoredContent
from blixard.backups.offsite.bucket import OpenBucket, not_a_directory_error
from blixard.backups.pruning import Pruner, PruneResult
from blixard.backups.store_handle import OpenStore, StoreHandle, node_prefix, unresponsive_error
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.pipeline import default_threads
from blixard.backups.store_io.process import IoProcess
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.syntax.validate import shown
from blixard.model.vm_backup import VmBackup, VmBackupStore

HANDLES_MAX = 64
"""Concurrent jobs per store. Each has a thread in the daemon and one in the store's IO process."""
CONCURRENT_BACKUPS_MAX = 4
"""Concurrent backups per node and store.

Each store has its own limit, so that a hung store does not delay backups to other stores.
"""
BROWSERS_MAX = 8
"""The maximum number of concurrent processes per node that list or read files inside backups."""
PRUNE_TRIES = 20


class BackupStores:
    """The backup stores of one node.

    :param paths: the directory of each store that can receive backups.
    :param buckets: the bucket file of each store that is an S3 bucket.
    :param indexes: the directory for the node's chunk indexes and caches, or None to keep neither.
    :param owner: returns a string that identifies this node among all nodes of all clusters.
    :param keys: the key file of each encrypted store.
    :param old_keys: the cluster key files of other clusters, for decrypting the cloud-init
        user-data in backups that those clusters made.
    :param on_failure: called on an unexpected exception in a background task.
    :param threads: how many CPUs the jobs of one store may use; 0 for `default_threads`.
    :param node: the node's name, for error messages.
    :param is_read_only: returns whether every write to a store or a bucket must be refused.
    :param claim: returns the cluster's incarnation. A read-only node claims no store.
    :param with_owner: corrects the tenant of a backup that was transferred. Any thread may call it.
    """

    def __init__(
        self,
        paths: Mapping[str, Path],
        *,
        indexes: Path | None,
        owner: Callable[[], str],
        on_failure: Callable[[BaseException], None],
        keys: Mapping[str, Path],
        old_keys: Sequence[Path] = (),
        threads: int = 0,
        node: str = "",
        buckets: Mapping[str, Path] | None = None,
        is_read_only: Callable[[], bool] = lambda: False,
        claim: Callable[[], Claim | None] = lambda: None,
        with_owner: Callable[[VmBackup], VmBackup] = lambda backup: backup,
    ) -> None:
        self.is_read_only, self._claim = is_read_only, claim
        self._with_owner = with_owner
        self.buckets = buckets or {}
        self.paths, self.keys, self.old_keys = paths, keys, old_keys
        self._indexes, self._owner, self._node = indexes, owner, node
        # For each running job, the IDs of the mounts that contained its store when the job began.
        self._handles: dict[str, dict[StoreHandle, list[str]]] = {
            name: {} for name in (*paths, *self.buckets)
        }
        self._held_leases: set[str] = set()
        self._threads = threads or default_threads()
        self._prune_locks = {name: asyncio.Lock() for name in paths}
        self._processes = {
            name: IoProcess(name, on_failure, self.buckets.get(name)) for name in self._handles
        }
        self.backup_slots = {name: asyncio.Semaphore(CONCURRENT_BACKUPS_MAX) for name in paths}
        self.browser_slots = asyncio.Semaphore(BROWSERS_MAX)
        self.images: dict[tuple[str, str], StoredContent] = {}
        """Caches the chunk digests of backed-up base images, by store and image SHA-256."""
        self.health: dict[str, StoreHealth] = {}
        """The last known health of each store, for callers that must not wait for a store."""
        self.key_errors: dict[str, str] = {}
        """For each store, why the key did not open it at the last attempt, or ''."""

    def resolve_name(self, name: str) -> str:
        """Resolve a store name; '' means the only directory, or else the only bucket.

        :raises BlixardError: if there is no such store, or the name is '' and there are several.
        """
        known, defaults = ", ".join(sorted(self._handles)), self.paths or self.buckets
        if not defaults:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "the node has no backup store: add a directory to its setting backup.stores, for "
                'example stores = { nas = "/mnt/nas/blixard" }, and restart the node',
                field="store",
            )
        if not name and len(defaults) > 1:
            raise invalid("store", f"missing: specify one of {known}")
        if name and name not in self._handles:
            message = f"the node has no backup store {shown(name)} (stores: {known})"
            raise BlixardError(Code.NOT_FOUND, message, field="store")
        return name or next(iter(defaults))

    def resolve_directory(self, name: str) -> str:
        """Resolve a store name for a job that cannot use a bucket.

        :raises BlixardError: as `resolve_name` does, or if the store is a bucket.
        """
        if (name := self.resolve_name(name)) in self.buckets:
            raise not_a_directory_error(name)
        return name

    @asynccontextmanager
    async def open_store(self, name: str, *, indexed: bool = True) -> AsyncIterator[StoreHandle]:
        """Open a store for one job.

        :param indexed: whether to use the node's cached chunk index. Otherwise a temporary index is
            built from the store's data files.
        :raises BlixardError: if the name is unknown, or the store is too busy or known to hang.
        """
        name = self.resolve_name(name)
        handles, path = self._handles[name], self.buckets.get(name) or self.paths[name]
        mounts = _mounts_above(path)
        # Refuse a new job while an earlier job hangs, unless the store has been remounted since
        # that job began. After a remount, the earlier job is stuck in the old mount, and the new
        # mount may work.
        if any(handle.is_hung and job_mounts == mounts for handle, job_mounts in handles.items()):
            raise unresponsive_error(name, path)
        if len(handles) >= HANDLES_MAX:
            message = f"backup store {name} is already serving {HANDLES_MAX} requests: try again"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0)
        index_name = f"{hashlib.sha256(name.encode()).hexdigest()[:16]}.db"
        index = None if self._indexes is None else self._indexes / index_name
        owner = hashlib.sha256(self._owner().encode()).hexdigest()[:8]
        local_end, process_end = socket.socketpair()
        root = StorePath(path, Connection(local_end, is_read_only=self.is_read_only()))
        store = (OpenBucket if name in self.buckets else OpenStore)(
            name,
            root,
            index if indexed else None,
            owner,
            self._held_leases,
            self.keys.get(name),
            self._node,
            threads=self._threads,
            claim=None if self.is_read_only() else self._claim(),
            with_owner=self._with_owner,
        )
        handle = StoreHandle(store)
        handles[handle] = mounts
        handle.ended.add_done_callback(lambda _: handles.pop(handle))
        try:
            with process_end:
                await self._processes[name].attach(process_end)
            yield handle
        finally:
            if store.key_error is not None:
                self.key_errors[name] = store.key_error
            await handle.close()

    async def close(self) -> None:
        """End the IO processes. A hung store does not delay this."""
        await asyncio.gather(*(process.close() for process in self._processes.values()))

    async def initialise(self, name: str) -> bool:
        """Make the directory a store; return False if it already is one.

        :raises BlixardError: if the store is unknown, or cannot be read or written.
        """
        async with self.open_store(name) as handle:
            return await handle.run(lambda store: store.initialise())

    async def newer_incarnation(self, name: str) -> int:
        """Return the incarnation whose claim makes the store read-only, or 0.

        :raises BlixardError: if the store is unknown, or cannot be read.
        """
        async with self.open_store(name) as handle:
            await handle.run(lambda store: store.directory)
            return await handle.run(lambda store: store.newer_incarnation)

    async def describe(self, name: str) -> VmBackupStore:
        """Return a store's status. Write access to a directory is tested by creating a lease."""
        id_, key_id, free, problem, health = "", "", 0, "", StoreHealth()
        location = str(self.buckets.get(name) or self.paths[name])
        try:
            async with self.open_store(name) as handle:
                location = await handle.run(lambda store: store.location())
                id_ = await handle.run(lambda store: store.directory.id)
                key_id = await handle.run(lambda store: store.directory.cipher.key_id)
                free = await handle.run(lambda store: store.directory.free_bytes() or 0)
                health = await handle.run(lambda store: read_health(store.directory))
                self.health[name] = health
                if name in self.paths and not self.is_read_only():
                    await handle.run(lambda store: store.take_lease(LeasePurpose.WRITE))
        except BlixardError as error:
            # A status is always shown together with its node.
            problem = error.message.removeprefix(node_prefix(self._node))
        return VmBackupStore(
            name=name,
            path=location,
            id=id_,
            free_bytes=free,
            problem=problem,
            damaged_backups=len(health.damaged_backups),
            damaged_packs=len(health.damaged_packs),
            scrubbed_at_ms=health.scrub.finished_at_ms,
            encrypted=name in self.keys,
            key_id=key_id,
            is_bucket=name in self.buckets,
        )

    async def refresh_health(self, name: str) -> None:
        """Update `health`. A store that cannot be read keeps its last known value."""
        with suppress(BlixardError):
            async with self.open_store(name) as handle:
                self.health[handle.name] = await handle.run(
                    lambda store: read_health(store.directory)
                )

    async def prune(
        self, name: str, *, tries: int = PRUNE_TRIES, if_requested: bool = False
    ) -> PruneResult:
        """Free the chunks that no backup needs.

        :param if_requested: do nothing unless the store has a request for pruning.
        :raises BlixardError: if the store is unknown, or cannot be read or written.
        """
        if self.resolve_name(name) in self.buckets:
            return PruneResult(blocker="only the runs of its off-site copy free space in a bucket")
        async with self._prune_locks[self.resolve_name(name)], self.open_store(name) as handle:
            for tries_left in reversed(range(tries)):
                freed = await handle.run(partial(_try_prune, if_requested=if_requested))
                if freed is not None:
                    self.health[handle.name] = await handle.run(
                        lambda store: read_health(store.directory)
                    )
                    return freed
                # If two nodes tried to take the exclusive lease for pruning at the same moment,
                # both have given up. Wait for a random time so that they do not collide again.
                if tries_left:
                    await asyncio.sleep(random.uniform(0.1, 1.0))  # noqa: S311 - only jitter
        return PruneResult(blocker="another node is pruning the store: prune it again later")


@asynccontextmanager
async def open_directory(path: Path, key: Path | None) -> AsyncIterator[BackupStores]:
    """Provide a directory, or the bucket of a bucket file, as the only store, outside a daemon.

    :param path: an absolute path.
    """
    name, is_bucket = path.name, await in_thread(path.is_file)
    stores = BackupStores(
        {} if is_bucket else {name: path},
        buckets={name: path} if is_bucket else {},
        indexes=None,
        owner=socket.gethostname,
        # A failure of the IO process needs no handler, because the job then loses its connection
        # and fails too.
        on_failure=lambda error: None,
        keys={} if key is None else {name: key},
    )
    try:
        yield stores
    finally:
        await stores.close()


def _mounts_above(path: Path) -> list[str]:
    """Return the IDs of the mounts that contain a path, without accessing any of the mounts."""
    try:
        table = Path("/proc/self/mountinfo").read_text(errors="replace")
    except OSError:
        return []
    mounts = ((fields[0], fields[4]) for fields in map(str.split, table.rstrip().split("\n")))
    prefix = f"{path}/".replace(" ", r"\040")
    return [id_ for id_, point in mounts if prefix.startswith(point.rstrip("/") + "/")]


def _try_prune(store: OpenStore, *, if_requested: bool = False) -> PruneResult | None:
    def is_done() -> bool:
        return if_requested and not marks.prune_requests(store.directory)

    if is_done():
        return PruneResult()
    lease = store.take_lease(LeasePurpose.PRUNE)
    try:
        if lease.other_leases(LeasePurpose.PRUNE):
            return None
        if is_done():  # another node has just finished
            return PruneResult()
        return Pruner(store.chunks, store.cache, lease).run()
    finally:
        store.release_lease()
