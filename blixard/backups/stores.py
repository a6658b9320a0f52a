"""Manages a node's configured backup stores. Callers refer to a store by name, never by path."""

from __future__ import annotations

import asyncio
import hashlib
import random
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from blixard.backups import directory as files
from blixard.backups.health import Health, read_health
from blixard.backups.lease import Purpose
from blixard.backups.manifest import Content
from blixard.backups.pruning import Freed, Pruning
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.process import IoProcess
from blixard.backups.visit import Store, Visit, silent
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.validate import shown
from blixard.model.vm_backup import VmBackupStore

VISITS_MAX = 64
"""Concurrent visits per store. Each has a thread here and a thread in the store's IO process."""
AT_ONCE = 4
"""Concurrent backups per node and store. The limit is per store so a hung one delays no other."""
PRUNE_TRIES = 20


class Stores:
    """The backup stores of one node.

    :param indexes: the directory for the node's chunk indexes.
    :param owner: returns a string that identifies this node among all nodes of all clusters.
    :param old_keys: files with the keys that other clusters encrypted user-data with.
    :param on_failure: called on an unexpected exception in a background task.
    """

    def __init__(
        self,
        paths: Mapping[str, Path],
        *,
        indexes: Path,
        owner: Callable[[], str],
        on_failure: Callable[[BaseException], None],
        old_keys: Sequence[Path] = (),
    ) -> None:
        self.paths, self.old_keys = paths, old_keys
        self._indexes, self._owner = indexes, owner
        # For each visit, the mounts that its store was on when it began.
        self._visits: dict[str, dict[Visit, list[str]]] = {name: {} for name in paths}
        self._held: set[str] = set()
        self._pruning = {name: asyncio.Lock() for name in paths}
        self._processes = {name: IoProcess(name, on_failure) for name in paths}
        self.places = {name: asyncio.Semaphore(AT_ONCE) for name in paths}
        self.images: dict[str, Content] = {}
        """Cache of the block lists of images, by the image's SHA-256."""
        self.health: dict[str, Health] = {}
        """The last known health of each store, for callers that must not wait for a store."""

    def named(self, name: str) -> str:
        """Resolve a store name; '' means the only store. :raises BlixardError:"""
        known = ", ".join(sorted(self.paths))
        if not self.paths:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "the node has no backup store: add a directory to its setting backup.stores, for "
                'example stores = { nas = "/mnt/nas/blixard" }, and restart the node',
                field="store",
            )
        if not name and len(self.paths) > 1:
            raise invalid("store", f"missing: specify one of {known}")
        if name and name not in self.paths:
            message = f"the node has no backup store {shown(name)} (stores: {known})"
            raise BlixardError(Code.NOT_FOUND, message, field="store")
        return name or known

    @asynccontextmanager
    async def visit(self, name: str, *, indexed: bool = True) -> AsyncIterator[Visit]:
        """Open a store for one job.

        :param indexed: whether to use the node's cached index instead of reading every pack's
            table.
        :raises BlixardError: as `named`; immediately if the store is known to hang.
        """
        name = self.named(name)
        visits = self._visits[name]
        mounts = _mounts_above(self.paths[name])
        # A job that is stuck in a detached mount does not mean that the new mount hangs.
        if any(visit.hangs and began_on == mounts for visit, began_on in visits.items()):
            raise silent(name, self.paths[name])
        if len(visits) >= VISITS_MAX:
            message = f"backup store {name} is already serving {VISITS_MAX} requests: try again"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0)
        index = self._indexes / f"{hashlib.sha256(name.encode()).hexdigest()[:16]}.db"
        owner = hashlib.sha256(self._owner().encode()).hexdigest()[:8]
        local_end, process_end = socket.socketpair()
        root = StorePath(self.paths[name], Connection(local_end))
        visit = Visit(Store(name, root, index if indexed else None, owner, self._held))
        visits[visit] = mounts
        visit.ended.add_done_callback(lambda _: visits.pop(visit))
        try:
            with process_end:
                await self._processes[name].attach(process_end)
            yield visit
        finally:
            await visit.leave()

    async def close(self) -> None:
        """End the IO processes. A hung store does not delay this."""
        await asyncio.gather(*(process.close() for process in self._processes.values()))

    async def initialise(self, name: str) -> bool:
        """Make the directory a store; return False if it already is one. :raises BlixardError:"""
        async with self.visit(name) as visit:
            return await visit.run(lambda store: files.initialise(store.path))

    async def describe(self, name: str) -> VmBackupStore:
        """Return a store's status. Write access is tested by taking a lease."""
        id_, free, problem, health = "", 0, "", Health()
        try:
            async with self.visit(name) as visit:
                id_ = await visit.run(lambda store: store.directory.id)
                free = await visit.run(lambda store: store.directory.free_bytes() or 0)
                health = await visit.run(lambda store: read_health(store.directory))
                self.health[name] = health
                await visit.run(lambda store: store.take_lease(Purpose.WRITE))
        except BlixardError as error:
            problem = error.message
        return VmBackupStore(
            name=name,
            path=str(self.paths[name]),
            id=id_,
            free_bytes=free,
            problem=problem,
            damaged_backups=len(health.damaged_backups),
            damaged_packs=len(health.damaged_packs),
            scrubbed_at_ms=health.scrub.finished_at_ms,
        )

    async def refresh_health(self, name: str) -> None:
        """Update `health`. A store that cannot be read keeps its last known value."""
        with suppress(BlixardError):
            async with self.visit(name) as visit:
                self.health[visit.name] = await visit.run(lambda at: read_health(at.directory))

    async def prune(self, name: str, *, tries: int = PRUNE_TRIES) -> Freed:
        """Free the chunks that no backup needs. :raises BlixardError:"""
        async with self._pruning[self.named(name)], self.visit(name) as visit:
            for left in reversed(range(tries)):
                if (freed := await visit.run(_pruned)) is not None:
                    self.health[visit.name] = await visit.run(lambda at: read_health(at.directory))
                    return freed
                if left:  # two nodes that tried at the same moment have both backed off
                    await asyncio.sleep(random.uniform(0.1, 1.0))  # noqa: S311 - only jitter
        return Freed(hindrance="another node is pruning the store: prune it again later")


def _mounts_above(path: Path) -> list[str]:
    """Return the IDs of the mounts that contain a path, without accessing any of the mounts."""
    try:
        table = Path("/proc/self/mountinfo").read_text(errors="replace")
    except OSError:
        return []
    mounts = ((fields[0], fields[4]) for fields in map(str.split, table.rstrip().split("\n")))
    prefix = f"{path}/".replace(" ", r"\040")
    return [id_ for id_, point in mounts if prefix.startswith(point.rstrip("/") + "/")]


def _pruned(store: Store) -> Freed | None:
    lease = store.take_lease(Purpose.PRUNE)
    try:
        if lease.others(Purpose.PRUNE):
            return None
        return Pruning(store.directory, store.pieces, lease).run()
    finally:
        store.release()
