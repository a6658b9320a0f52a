"""Provides the request methods shared by Raft members and agent nodes (non-members)."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod

from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.reads import PendingReads
from blixard.consensus.raft.runtime import Store
from blixard.consensus.raft.snapshotter import Snapshotter
from blixard.consensus.storage.raft.identity import Identity
from blixard.model.errors import BlixardError


class NodeBase(ABC):
    """Queues proposals, reads and snapshot requests, and wakes the subclass to process them."""

    _store: Store
    _proposals: Proposals
    _reads: PendingReads
    snapshotter: Snapshotter

    @abstractmethod
    def _wake(self) -> None:
        """Signal that there may be work to do."""

    @property
    def identity(self) -> Identity:
        """The identity of this node."""
        return self._store.identity

    def submit(self, payload: bytes) -> asyncio.Future[object]:
        """Queue a command and return a future for its result."""
        result = self._proposals.put(payload)
        self._wake()
        return result

    async def read_index(self) -> int:
        """Wait until all acknowledged writes are applied, and return the read index."""
        result = self._reads.join()
        self._wake()
        return await result

    async def snapshot(self) -> None:
        """Write a snapshot of the applied state and compact the log."""
        await self.snapshotter.request()

    def fail_pending(self, error: BlixardError) -> None:
        """Fail all pending proposals, reads and snapshot requests with ``error``."""
        self._proposals.fail_all(error, f"{error.message}; the command may have been applied")
        self._reads.fail_all(error)
        self.snapshotter.fail_pending(error)
