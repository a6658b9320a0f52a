"""Obtains or initializes the cluster state at startup, and registers the node in it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard import __version__
from blixard.aiokit.tasks import spawn
from blixard.config.settings import Settings
from blixard.consensus.ports import Consensus
from blixard.daemon.cluster.engines import Engine
from blixard.daemon.host.node_report import retry_until_committed
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, Outcome
from blixard.scheduler.placement.host_reserve import rules_for_new_node
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve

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

    async def report_version(self) -> None:
        """Report this version in a state that is too old to serve, as soon as there is quorum.

        The stored record is otherwise kept, so the former version can still read the log, and the
        cluster can return to that version until the new level is activated.
        """

        async def put() -> None:
            await self._consensus.read_index()  # Only this node's copy of the state may be old.
            state, name = self._state(), self._settings.node.name
            if is_too_old_to_serve(state):
                stored = state.nodes.get(name) or NodeRecord(name=name)
                record = replace(stored, version=__version__, level=c.FEATURE_LEVEL)
                if not self._is_recorded(record):
                    await self._propose(c.PutNode(node=record))

        await retry_until_committed(put)

    async def close(self) -> None:
        """Cancel pending registration retries."""
        for task in self._tasks:
            task.cancel()
            await asyncio.wait({task})

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(spawn(work, name="describe", on_failure=self._on_failure))

    def _is_recorded(self, record: NodeRecord) -> bool:
        state = self._state()
        member = state.members.get(record.name)
        if member is not None and member.witness is not UNSET:
            return (member.witness.version, member.witness.level) == (record.version, record.level)
        return state.nodes.get(record.name) == record

    async def _put_record(self, record: NodeRecord) -> None:
        if self._is_recorded(record):
            return
        is_new = record.name not in self._state().nodes
        await self._propose(c.PutNode(node=record))
        if is_new and (rules := rules_for_new_node(self._state(), record.name)):
            await self._propose(c.SetPlacementRules(rules=rules))
