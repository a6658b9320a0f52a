"""Polls the clocks of the other nodes. A leader whose clock is wrong transfers leadership."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import spawn
from blixard.consensus.raft.membership import Membership, Standing
from blixard.model.errors import BlixardError
from blixard.model.member import MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

EVERY_SECONDS = 5.0
"""How often the other nodes are polled. A change of leader triggers a poll at once."""
AGENT_EVERY_SECONDS = 60.0
"""The poll interval on agent nodes, of which there can be many."""


@dataclass(frozen=True, kw_only=True)
class ClockPorts:
    """The dependencies of `ClockLoop`.

    `ask` returns a node's clock in Unix milliseconds, or 0 if the node's version does not report
    it. `ask` raises BlixardError if the node is unreachable.
    """

    node: str
    clocks: Clocks
    state: Callable[[], ClusterState]
    ask: Callable[[MemberRecord], Awaitable[int]]
    membership: Membership


class ClockLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: ClockPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._bell = asyncio.Event()
        self._said = ""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._follow_leader(), self._run()):
            self._tasks.append(spawn(work, name="clocks", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _follow_leader(self) -> None:
        leader = 0
        async for standing in self._ports.membership.standings():
            if standing.leader != leader:
                leader = standing.leader
                self._bell.set()

    async def _run(self) -> None:
        while True:
            self._bell.clear()  # Cleared before the work, so that no wake-up is lost.
            await self._look()
            own = self._ports.state().members.get(self._ports.node)
            agent = own is not None and own.role is MemberRole.AGENT
            with suppress(TimeoutError):
                async with asyncio.timeout(AGENT_EVERY_SECONDS if agent else EVERY_SECONDS):
                    await self._bell.wait()

    async def _look(self) -> None:
        """Poll all voters and learners, and transfer leadership if this node's clock is wrong."""
        ports, state = self._ports, self._ports.state()
        others = [
            member
            for member in state.members.values()
            if member.name != ports.node and member.role is not MemberRole.AGENT
        ]
        await asyncio.gather(*map(self._ask, others))
        ports.clocks.age_ms(state.age_ms)  # Advance the age even while no command is proposed.
        trouble = ports.clocks.trouble
        if trouble != self._said:
            self._said = trouble
            if trouble:
                _log.error("clock skew detected on this host", why=trouble)
            else:
                _log.info("clock skew resolved on this host")
        if trouble:
            await self._hand_over(ports.membership.standing())

    async def _ask(self, member: MemberRecord) -> None:
        clocks, began = self._ports.clocks, self._ports.clocks.steady()
        with suppress(BlixardError):
            if now_ms := await self._ports.ask(member):
                clocks.heard(member.id, now_ms, (began + clocks.steady()) / 2)

    async def _hand_over(self, standing: Standing) -> None:
        """Transfer leadership to a voter with a correct clock. If none exists, the next poll
        retries.
        """
        if not standing.leads:
            return
        successors = [
            (seen.matched, number)
            for number, seen in self._ports.membership.following().items()
            if number != standing.node
            and number in standing.configuration.voters
            and seen.active
            and self._ports.clocks.ahead_ms(number) is not None
            and not self._ports.clocks.wrong(number)
        ]
        if successors:
            _, successor = max(successors)
            _log.warning("transferring leadership because of clock skew", to=successor)
            with suppress(BlixardError):
                await self._ports.membership.transfer(successor)
