"""The dependencies of the deletion gate and the trash."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.trash import TrashEntry
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.reconcile.pools.access import PoolAccess
from blixard.state.cluster import ClusterState

T = TypeVar("T")


class Storage(NamedTuple):
    """The dependencies that exist only while the node has a hypervisor."""

    backend: Backend
    pools: PoolAccess
    descriptions: Descriptions


@dataclass(frozen=True, kw_only=True)
class GatePorts:
    """`storage` raises BlixardError without a hypervisor, and is not called for images.

    `audit` is called with the name of an action that the node has taken without a request.
    """

    node: str
    data: Layout
    state: Callable[[], ClusterState]
    read_index: Callable[[], Awaitable[int]]
    now_ms: Callable[[], int]
    storage: Callable[[], Storage]
    audit: Callable[[str, TrashEntry], None] = lambda action, entry: None

    async def require_pool(self, pool: str) -> None:
        """Raise UNAVAILABLE unless a pool responds. An unmounted pool would seem to be empty."""
        if pool and (reason := await self.storage().pools.blocker([pool])):
            raise BlixardError(Code.UNAVAILABLE, reason, reason=Reason.POOL_UNAVAILABLE)

    async def examine(self, pool: str, key: str, work: Callable[[], T]) -> T:
        """Read from the data directory, or from a pool as `PoolAccess.examine` does."""
        if (record := self.state().pools.get(pool)) is not None:
            return await self.storage().pools.examine(record, key, work)
        with file_errors("examining data before its deletion"):
            return await in_thread(work)
