"""Obtains or initializes the cluster state at startup, and registers the node in it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import structlog

from blixard.aiokit.tasks import spawn
from blixard.config.settings import Settings
from blixard.consensus.ports import Consensus
from blixard.daemon.cluster.engines import Engine
from blixard.daemon.host.node_report import legible, until_decided
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.record import NodeRecord, Outcome
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


class Presence:
    """Node registration. Call `begin` after the log opens and `describe` after the hypervisor."""

    def __init__(
        self,
        settings: Settings,
        engine: Engine,
        consensus: Consensus,
        *,
        state: Callable[[], ClusterState],
        propose: Callable[[c.Body], Awaitable[Outcome]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._settings = settings
        self._engine = engine
        self._consensus = consensus
        self._state = state
        self._propose = propose
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []

    async def begin(self, tell: Callable[[str], None]) -> None:
        """Wait for the cluster state, or initialize it. :param tell: receives status messages."""
        identity = self._engine.identity
        if not self._state().cluster_id:
            tell("waiting for the cluster to respond")
            # A node that has just joined has no state until it has contact with the leader.
            try:
                await self._consensus.read_index()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE or self._votes():
                    raise
        if self._state().cluster_id:
            return
        if not self._votes():
            tell("waiting for the cluster to send its state")
            _log.info("waiting for the cluster state", cluster=identity.cluster_id)
            await self._receive()
            return
        window_ms = self._settings.consensus.result_window_seconds * 1000
        await self._propose(
            c.Initialise(cluster_id=identity.cluster_id, result_window_ms=window_ms)
        )

    def _votes(self) -> bool:
        return self._engine.identity.node_id in self._engine.standing().configuration.voters

    async def _receive(self) -> None:
        """Wait until the leader has sent the state to this newly joined node."""
        async for _ in self._consensus.watch():
            if self._state().cluster_id:
                return
        raise BlixardError(
            Code.UNAVAILABLE, "the node stopped before it received the cluster state"
        )

    async def describe(self, record: NodeRecord) -> None:
        """Store the node's record in the state, now or as soon as the cluster has quorum."""
        try:
            await self._put(record)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            # Do not block startup: the other members need this node to be up to reach quorum.
            _log.warning("waiting for quorum to register this node")
            self._later(until_decided(partial(self._put, record)))
        if legible(record, self._state().level) != record:
            self._later(self._put_whole(record))

    async def close(self) -> None:
        """Cancel pending registration retries."""
        for task in self._tasks:
            task.cancel()
            await asyncio.wait({task})

    def _later(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(spawn(work, name="describe", on_failure=self._on_failure))

    async def _put(self, record: NodeRecord) -> None:
        state = self._state()
        known = legible(record, state.level)
        if state.nodes.get(record.name) != known:
            await self._propose(c.PutNode(node=known))

    async def _put_whole(self, record: NodeRecord) -> None:
        """Store the complete record once the feature level lets all members read it."""
        async for _ in self._consensus.watch():
            if legible(record, self._state().level) == record:
                return await until_decided(partial(self._put, record))
