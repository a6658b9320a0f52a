"""Polls the clocks of the other nodes.

Agent nodes copy the log without being Raft members.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import spawn
from blixard.consensus.raft.membership import Membership
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

POLL_SECONDS = 5.0
"""How often the other nodes are polled. A change of leader triggers a poll at once."""
AGENT_POLL_SECONDS = 60.0
"""The poll interval on agent nodes, of which there can be many."""


@dataclass(frozen=True, kw_only=True)
class ClockPorts:
    """The dependencies of `ClockLoop`.

    `read_clock` returns a node's clock in Unix milliseconds, and raises BlixardError if the node
    is unreachable. `on_polled` runs after each poll, and transfers leadership if this node's clock
    is wrong.
    """

    node: str
    clocks: Clocks
    state: Callable[[], ClusterState]
    read_clock: Callable[[MemberRecord], Awaitable[int]]
    membership: Membership
    on_polled: Callable[[], Awaitable[None]]


class ClockLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: ClockPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._logged_error = ""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._watch_leader(), self._run()):
            self._tasks.append(spawn(work, name="clocks", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _watch_leader(self) -> None:
        leader = 0
        async for status in self._ports.membership.watch_status():
            if status.leader != leader:
                leader = status.leader
                self._wakeup.set()

    async def _run(self) -> None:
        while True:
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            await self._poll_clocks()
            own = self._ports.state().members.get(self._ports.node)
            is_agent = own is not None and own.role is MemberRole.AGENT
            with suppress(TimeoutError):
                async with asyncio.timeout(AGENT_POLL_SECONDS if is_agent else POLL_SECONDS):
                    await self._wakeup.wait()

    async def _poll_clocks(self) -> None:
        """Poll all voters and learners."""
        ports, state = self._ports, self._ports.state()
        others = [
            member
            for member in state.members.values()
            if member.name != ports.node and member.role is not MemberRole.AGENT
        ]
        await asyncio.gather(*map(self._poll_member, others))
        # Called for its side effect. `age_ms` maintains this node's estimate of a cluster-wide
        # monotonic clock, and that estimate must advance even while no command is proposed.
        ports.clocks.age_ms(state.age_ms)
        skew_error = ports.clocks.skew_error
        if skew_error != self._logged_error:
            self._logged_error = skew_error
            if skew_error:
                _log.error("clock skew detected on this host", why=skew_error)
            else:
                _log.info("clock skew resolved on this host")
        await ports.on_polled()

    async def _poll_member(self, member: MemberRecord) -> None:
        clocks, began = self._ports.clocks, self._ports.clocks.monotonic()
        with suppress(BlixardError):
            now_ms = await self._ports.read_clock(member)
            clocks.record_reading(member.id, now_ms, (began + clocks.monotonic()) / 2)
