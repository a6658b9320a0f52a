"""Failure detection: the leader marks unreachable nodes, so that their VMs' status shows as stale.

The loop runs on every node and acts only while that node is the leader. Raft traffic shows that
voters and learners are alive. Agent nodes (which copy the log without being Raft members), and
nodes without recent Raft traffic, are probed. A new leader measures each node's unreachable time
from zero.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.raft.membership import Membership
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body, NoteSilence
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since

_log = structlog.get_logger(__name__)

PROBE_SECONDS = 5.0
"""The probe interval."""
UNREACHABLE_SECONDS = 20.0
"""How long a node must be unreachable before it is marked. A daemon restart takes less time."""
PROBE_CONCURRENCY = 16


@dataclass(frozen=True, kw_only=True)
class LivenessPorts:
    """The dependencies of `LivenessLoop`. `probe` returns whether another node is reachable."""

    node: str
    state: Callable[[], ClusterState]
    membership: Membership
    probe: Callable[[str], Awaitable[bool]]
    propose: Callable[[Body], Awaitable[Outcome]]


def liveness_changes(
    state: ClusterState,
    node: str,
    unreachable_nodes: dict[str, float],
    reachable: Iterable[str],
    now: float,
) -> tuple[NoteSilence, ...]:
    """Return the liveness changes to propose, and update `unreachable_nodes` in place.

    :param node: the leader.
    :param unreachable_nodes: since when each of the other nodes has been unreachable.
    :param reachable: the nodes that have just sent Raft traffic or answered a probe.
    """
    answering = {node, *reachable}
    for name in [
        peer for peer in unreachable_nodes if peer in answering or peer not in state.nodes
    ]:
        del unreachable_nodes[name]
    changes = []
    for name in sorted(state.nodes):
        if name not in answering:
            timed_out = now - unreachable_nodes.setdefault(name, now) >= UNREACHABLE_SECONDS
            if timed_out and not unreachable_since(state, name):
                changes.append(NoteSilence(node=name, silent=True))
        elif unreachable_since(state, name):
            changes.append(NoteSilence(node=name, silent=False))
    return tuple(changes)


class LivenessLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: LivenessPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._unreachable_since: dict[str, float] = {}
        self._probe_slots = asyncio.Semaphore(PROBE_CONCURRENCY)
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn(self._run(), name="silence", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. The next leader continues."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        async for status in self._ports.membership.watch_status():
            self._unreachable_since.clear()
            while status.is_leader and self._ports.membership.status().is_leader:
                try:
                    await self._check_nodes()
                except BlixardError as error:
                    _log.info("failed to record node liveness", error=str(error))
                await asyncio.sleep(PROBE_SECONDS)

    async def _check_nodes(self) -> None:
        ports = self._ports
        state = ports.state()
        if len(state.nodes) < 2:
            return
        member_ids = {name: member.id for name, member in state.members.items()}
        active = {
            member_id
            for member_id, progress in ports.membership.member_progress().items()
            if progress.active
        }
        reachable = {name for name in state.nodes if member_ids.get(name) in active} | {ports.node}
        to_probe = sorted(set(state.nodes) - reachable)
        answers = await asyncio.gather(*map(self._probe, to_probe))
        reachable |= {name for name, answered in zip(to_probe, answers, strict=True) if answered}
        now = asyncio.get_running_loop().time()
        for change in liveness_changes(
            ports.state(), ports.node, self._unreachable_since, reachable, now
        ):
            _log.warning(
                "node is unreachable" if change.silent else "node is reachable again",
                node=change.node,
            )
            await ports.propose(change)

    async def _probe(self, node: str) -> bool:
        async with self._probe_slots:
            return await self._ports.probe(node)
