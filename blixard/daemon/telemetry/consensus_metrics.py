"""Wraps the consensus engine to count and time proposals."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator

from blixard.aiokit.watermark import WatchedValues
from blixard.consensus.ports import Consensus
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import Outcome
from blixard.observability.metrics import Metrics


class MeteredConsensus:
    """Delegates every call to `engine`; see `blixard.consensus.ports.Consensus`."""

    def __init__(self, engine: Consensus, metrics: Metrics) -> None:
        self._engine = engine
        self._metrics = metrics

    async def start(self) -> None:
        """Start the engine."""
        await self._engine.start()

    async def stop(self) -> None:
        """Stop the engine."""
        await self._engine.stop()

    async def propose(self, payload: bytes) -> object:
        """Commit a command and return its result. Proposals are counted by result code."""
        started = time.perf_counter()
        try:
            result = await self._engine.propose(payload)
        except BlixardError as error:
            self._metrics.count_proposal(error.code.value)
            raise
        refusal = result.code if isinstance(result, Outcome) else None
        self._metrics.count_proposal("ok" if refusal is None else refusal.value)
        self._metrics.commit_seconds.observe(time.perf_counter() - started)
        return result

    async def read_index(self) -> int:
        """Wait until the local state includes every acknowledged change; return the index."""
        return await self._engine.read_index()

    @property
    def applied_index(self) -> int:
        """The index of the last applied log entry."""
        return self._engine.applied_index

    async def wait_applied(self, index: int) -> None:
        """Wait until the log entry at `index` has been applied."""
        await self._engine.wait_applied(index)

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """Yield the applied index now and whenever the watched values change."""
        return self._engine.watch(watched)

    async def snapshot(self) -> None:
        """Take a snapshot of the state."""
        await self._engine.snapshot()

    def members(self) -> tuple[str, ...]:
        """Return the names of the members."""
        return self._engine.members()
