"""Finds the directory of a replica, which is in the data directory or in a local storage pool.

For a replica in a pool, the replica's directory in the data directory holds only a note with the
pool's ID. Listing the replicas therefore never touches a pool, whose mount may hang, and a replica
is still found after the cluster state has dropped its record.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host.files import make_directory, remove_directory, write_private
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.replication.index import remove_index

PoolLookup = Callable[[str], Awaitable[Layout | None]]
"""Returns the layout of the pool with an ID; None if this node has no such pool.

Raises UNAVAILABLE if the pool is not mounted or does not respond.
"""
_NOTE = "pool.note"


async def no_pools(pool_id: str) -> None:
    """The `PoolLookup` of a node without pools."""


@dataclass(frozen=True)
class ReplicaLocations:
    """The locations of a node's replicas. Methods may raise OSError."""

    data: Layout
    find_pool: PoolLookup

    async def pool_id(self, uuid: str) -> str | None:
        """Return the ID of a replica's pool; '' for the data directory, and None for no replica."""
        directory = self.data.replicas / uuid

        def read() -> str | None:
            try:
                return (directory / _NOTE).read_text(errors="replace")
            except FileNotFoundError:
                return "" if directory.exists() else None

        return await in_thread(read)

    async def directory(self, uuid: str) -> Path:
        """Return a replica's directory. Raises UNAVAILABLE if its pool cannot be used."""
        if not (pool_id := await self.pool_id(uuid)):
            return self.data.replicas / uuid
        if (layout := await self.find_pool(pool_id)) is None:
            raise BlixardError(Code.UNAVAILABLE, "this node no longer has the replica's pool")
        return layout.replicas / uuid

    async def assign(self, uuid: str, pool_id: str) -> None:
        """Choose the pool of a replica that does not exist yet."""

        def write() -> None:
            for directory in (self.data.replicas, self.data.replicas / uuid):
                make_directory(directory)
            write_private(directory / _NOTE, pool_id.encode())

        if pool_id:
            await in_thread(write)

    async def directories(self, uuid: str) -> list[Path]:
        """Return the directory in a pool that still exists, and that in the data directory."""
        pool_id = await self.pool_id(uuid)
        layouts = (await self.find_pool(pool_id) if pool_id else None, self.data)
        return [layout.replicas / uuid for layout in layouts if layout is not None]

    async def remove(self, uuid: str) -> None:
        """Remove a replica's files, and then the note. The files in a deleted pool stay."""
        for directory in await self.directories(uuid):
            await in_thread(partial(_remove, directory))


def _remove(directory: Path) -> None:
    if directory.exists():
        remove_index(directory)
    remove_directory(directory)
