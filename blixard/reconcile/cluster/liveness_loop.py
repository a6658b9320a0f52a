"""Failure detection: the leader marks unreachable nodes, so that their VMs' status shows as stale.

The loop runs on every node and acts only on the leader. Raft traffic shows that voters and learners
are alive. Agents, and nodes without recent Raft traffic, are probed. A new leader restarts the
timers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.raft.membership import Membership
from blixard.model.command import SILENCE_LEVEL, Body, NoteSilence
from blixard.model.errors import BlixardError
from blixard.model.record import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.liveness import silent_since

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 5.0
"""The probe interval."""
SILENT_SECONDS = 20.0
"""How long a node must be unreachable before it is marked. A daemon restart takes less time."""
ASKED_AT_ONCE = 16


@dataclass(frozen=True, kw_only=True)
class SilencePorts:
    """The dependencies of `SilenceLoop`. `answers` probes whether another node is reachable."""

    node: str
    state: Callable[[], ClusterState]
    membership: Membership
    answers: Callable[[str], Awaitable[bool]]
    propose: Callable[[Body], Awaitable[Outcome]]


def due(
    state: ClusterState, node: str, unheard: dict[str, float], heard: Iterable[str], now: float
) -> tuple[NoteSilence, ...]:
    """Return the liveness changes to propose, and update `unheard` in place.

    :param node: the leader.
    :param unheard: since when each of the other nodes has been unreachable.
    :param heard: the nodes that have just sent Raft traffic or answered a probe.
    """
    answering = {node, *heard}
    for name in [peer for peer in unheard if peer in answering or peer not in state.nodes]:
        del unheard[name]
    notes = []
    for name in sorted(state.nodes):
        if name not in answering:
            silent = now - unheard.setdefault(name, now) >= SILENT_SECONDS
            if silent and not silent_since(state, name):
                notes.append(NoteSilence(node=name, silent=True))
        elif silent_since(state, name):
            notes.append(NoteSilence(node=name, silent=False))
    return tuple(notes)


class SilenceLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: SilencePorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._unheard: dict[str, float] = {}
        self._places = asyncio.Semaphore(ASKED_AT_ONCE)
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn(self._run(), name="silence", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. The next leader continues."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        async for standing in self._ports.membership.standings():
            self._unheard.clear()
            while standing.leads and self._ports.membership.standing().leads:
                try:
                    await self._look()
                except BlixardError as error:
                    _log.info("failed to record node liveness", error=str(error))
                await asyncio.sleep(LOOK_SECONDS)

    async def _look(self) -> None:
        ports = self._ports
        state = ports.state()
        if state.level < SILENCE_LEVEL or len(state.nodes) < 2:
            return
        numbers = {name: member.id for name, member in state.members.items()}
        active = {number for number, seen in ports.membership.following().items() if seen.active}
        heard = {name for name in state.nodes if numbers.get(name) in active} | {ports.node}
        asked = sorted(set(state.nodes) - heard)
        answers = await asyncio.gather(*map(self._ask, asked))
        heard |= {name for name, answered in zip(asked, answers, strict=True) if answered}
        now = asyncio.get_running_loop().time()
        for note in due(ports.state(), ports.node, self._unheard, heard, now):
            _log.warning(
                "node is unreachable" if note.silent else "node is reachable again", node=note.node
            )
            await ports.propose(note)

    async def _ask(self, node: str) -> bool:
        async with self._places:
            return await self._ports.answers(node)
