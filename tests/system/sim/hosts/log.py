"""A model of the replicated log with delays, leader loss and lost responses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any

from blixard.aiokit.watermark import WatchedValues, Watermark
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.system.sim.nodes.clock import SECOND, Clock, Loop

MILLISECOND = SECOND // 1000
TIMEOUT = 5 * SECOND
"""A proposal without a response fails after this time."""


class Log:
    """A total order of all commands. Proposals are committed only while `has_leader` is set."""

    def __init__(self, clock: Clock, random: Random) -> None:
        self.clock, self.random = clock, random
        self.machine = StateMachine()
        self.states = [self.machine.state]
        self.replicas: list[LogReplica] = []
        self.has_leader = True
        self.on_committed: Callable[[c.Body], None] = lambda body: None
        self.loss_probability = 0.0
        """The probability that a proposal gets no response, whether or not it is committed."""

    @property
    def state(self) -> ClusterState:
        """The newest state."""
        return self.states[-1]

    def commit(self, body: c.Body, proposer: str) -> Outcome:
        """Commit and apply a command immediately."""
        index = len(self.states)
        now = self.clock.now // 1000 + index
        command = c.Command(
            level=c.FEATURE_LEVEL, at_ms=now, proposer=proposer, body=body, age_ms=now
        )
        outcome = self.machine.apply(index, c.encode(command))
        self.states.append(self.machine.state)
        self.on_committed(body)
        for replica in self.replicas:
            self.clock.after(self.delay(), replica.loop.submit, replica.applied.advance, index)
        return outcome

    def delay(self) -> int:
        """Return a random network delay, which is rarely long."""
        return int(self.random.random() ** 12 * 2 * SECOND) + 1


class LogReplica:
    """One process's view of the log, and its interface for proposals."""

    def __init__(self, log: Log, node: str, loop: Loop) -> None:
        self._log, self._node, self.loop = log, node, loop
        self.applied = Watermark(log.random.randrange(len(log.states)))
        log.replicas.append(self)
        newest = len(log.states) - 1
        log.clock.after(log.delay(), loop.submit, self.applied.advance, newest)

    def state(self) -> ClusterState:
        """Return the state at this replica's applied index."""
        return self._log.states[self.applied.value]

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """See `Consensus.watch`."""
        return self.applied.watch(watched)

    async def propose(self, body: c.Body) -> Outcome:
        """Propose a command. After an UNAVAILABLE error it can still be committed, even much
        later.
        """
        log, random = self._log, self._log.random
        lost = random.random() < log.loss_probability

        def commit() -> tuple[int, Outcome] | None:
            if not log.has_leader:
                return None
            outcome = log.commit(body, self._node)
            return len(log.states) - 1, outcome

        if lost and random.random() < 0.7:
            log.clock.after(int(random.random() * 20 * SECOND), commit)
            await self._ask_leader(lambda: None)
        committed: tuple[int, Outcome] = await self._ask_leader(commit, lost=lost)
        index, outcome = committed
        await self.applied.wait_for(index)
        return outcome

    async def read_index(self) -> int:
        """Wait until this node has applied everything that was committed before the call."""
        log = self._log
        index: int = await self._ask_leader(lambda: len(log.states) - 1 if log.has_leader else None)
        await self.applied.wait_for(index)
        return index

    async def _ask_leader(self, request: Callable[[], Any], *, lost: bool = False) -> Any:
        """Run a request on the leader. A result of None means that there is no response."""
        log, loop = self._log, self.loop
        found: asyncio.Future[Any] = loop.create_future()

        def ask() -> None:
            answer = request()
            if answer is not None and not lost:
                log.clock.after(log.delay(), loop.submit, _set, found, answer)

        log.clock.after(log.delay(), ask)
        try:
            async with asyncio.timeout(TIMEOUT / SECOND):
                return await found
        except TimeoutError:
            raise BlixardError(
                Code.UNAVAILABLE, "the leader did not respond", retry_after=0.5
            ) from None


def _set(future: asyncio.Future[Any], answer: Any) -> None:
    if not future.done():
        future.set_result(answer)
