"""Obtains or initializes the cluster state at startup, and registers the node in it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import structlog
from msgspec import UNSET

from blixard.aiokit.tasks import spawn
from blixard.config.settings import Settings
from blixard.consensus.ports import Consensus
from blixard.daemon.cluster.engines import Engine
from blixard.daemon.host.node_report import record_for_level, retry_until_committed
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, Outcome
from blixard.scheduler.placement.host_reserve import rules_for_new_node
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


class NodeRegistration:
    """Registers this node in the cluster state.

    Call `obtain_state` once the consensus log is open, and `register` once the hypervisor is
    available.
    """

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

    async def obtain_state(self, on_status: Callable[[str], None]) -> None:
        """Wait for the cluster state, or initialize the state if the cluster is new.

        :param on_status: receives status messages.
        """
        identity, is_behind = self._engine.identity, False
        if not self._state().cluster_id:
            on_status("waiting for the cluster to respond")
            # A node that has just joined has no state until it has contact with the leader.
            try:
                await self._consensus.read_index()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE or self._is_voter():
                    raise
                is_behind = True
        if self._state().cluster_id and not is_behind and not self._predates_join():
            return
        if not self._is_voter():
            on_status("waiting for the cluster to send its state")
            _log.info("waiting for the cluster state", cluster=identity.cluster_id)
            await self._wait_for_state()
            return
        window_ms = self._settings.consensus.result_window_seconds * 1000
        await self._propose(
            c.Initialise(cluster_id=identity.cluster_id, result_window_ms=window_ms)
        )

    def _is_voter(self) -> bool:
        return self._engine.identity.node_id in self._engine.status().configuration.voters

    def _predates_join(self) -> bool:
        """An old snapshot can have the records and VMs of a former member with the same name."""
        state, own_id = self._state(), self._engine.identity.node_id
        is_known = state.member_by_id(own_id) or own_id in state.removed_members or self._is_voter()
        return self._settings.node.name in state.members and not is_known

    async def _wait_for_state(self) -> None:
        """Wait until the leader has sent the state to this newly joined node."""
        async for _ in self._consensus.watch():
            if self._state().cluster_id and not self._predates_join():
                return
        raise BlixardError(
            Code.UNAVAILABLE, "the node stopped before it received the cluster state"
        )

    async def register(self, record: NodeRecord) -> None:
        """Store the node's record in the state, now or as soon as the cluster has quorum."""
        await self.close()  # a pending retry would store an older record
        try:
            await self._put_record(record)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            # Do not block startup: the other members need this node to be up to reach quorum.
            _log.warning("waiting for quorum to register this node")
            self._spawn(retry_until_committed(partial(self._put_record, record)))
        if record_for_level(record, self._state().level) != record:
            self._spawn(self._put_complete_record(record))

    async def close(self) -> None:
        """Cancel pending registration retries."""
        for task in self._tasks:
            task.cancel()
            await asyncio.wait({task})

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(spawn(work, name="describe", on_failure=self._on_failure))

    async def _put_record(self, record: NodeRecord) -> None:
        state = self._state()
        compatible = record_for_level(record, state.level)
        member = state.members.get(record.name)
        if member is not None and member.witness is not UNSET:
            is_recorded = (member.witness.version, member.witness.level) == (
                record.version,
                record.level,
            )
        else:
            is_recorded = state.nodes.get(record.name) == compatible
        if is_recorded:
            return
        await self._propose(c.PutNode(node=compatible))
        is_new = record.name not in state.nodes
        if is_new and (rules := rules_for_new_node(self._state(), record.name)):
            await self._propose(c.SetPlacementRules(rules=rules))

    async def _put_complete_record(self, record: NodeRecord) -> None:
        """Store more of the node's record as the feature level rises, until the record is complete.

        Until then, `_put_record` omits the fields that members with an older version cannot read.
        """
        stored = record_for_level(record, self._state().level)
        async for _ in self._consensus.watch():
            compatible = record_for_level(record, self._state().level)
            if compatible != stored or compatible == record:
                await retry_until_committed(partial(self._put_record, record))
                stored = compatible
            if stored == record:
                return
