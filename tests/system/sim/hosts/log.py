"""The replicated log as a node's loops meet it: late, without a leader, silent about a word."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any

from blixard.aiokit.watermark import WatchedValues, Watermark
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.system.sim.nodes.clock import SECOND, Clock, Loop

MILLISECOND = SECOND // 1000
PATIENCE = 5 * SECOND
"""After this time a caller hears that nobody has decided on its word."""


class Log:
    """One order of all words. `leads`: somebody decides on them."""

    def __init__(self, clock: Clock, random: Random) -> None:
        self.clock, self.random = clock, random
        self.machine = StateMachine()
        self.states = [self.machine.state]
        self.replicas: list[Replica] = []
        self.leads = True
        self.on_decided: Callable[[c.Body], None] = lambda body: None
        self.loses = 0.0
        """So many words get no answer, whatever becomes of them."""

    @property
    def state(self) -> ClusterState:
        """The newest state."""
        return self.states[-1]

    def decide(self, body: c.Body, proposer: str) -> Outcome:
        """Put a word into the log, at once."""
        index = len(self.states)
        now = self.clock.now // 1000 + index
        command = c.Command(
            level=c.FEATURE_LEVEL, at_ms=now, proposer=proposer, body=body, age_ms=now
        )
        outcome = self.machine.apply(index, c.encode(command))
        self.states.append(self.machine.state)
        self.on_decided(body)
        for replica in self.replicas:
            self.clock.after(self.delay(), replica.loop.take, replica.applied.advance, index)
        return outcome

    def delay(self) -> int:
        """On the way from node to node: seldom long."""
        return int(self.random.random() ** 12 * 2 * SECOND) + 1


class Replica:
    """What one process knows of the log, and how it adds to that."""

    def __init__(self, log: Log, node: str, loop: Loop) -> None:
        self._log, self._node, self.loop = log, node, loop
        self.applied = Watermark(log.random.randrange(len(log.states)))
        log.replicas.append(self)
        newest = len(log.states) - 1
        log.clock.after(log.delay(), loop.take, self.applied.advance, newest)

    def state(self) -> ClusterState:
        """As far as it has come."""
        return self._log.states[self.applied.value]

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """As the engine's."""
        return self.applied.watch(watched)

    async def propose(self, body: c.Body) -> Outcome:
        """:raises BlixardError: UNAVAILABLE: it may be decided on all the same, also much later."""
        log, random = self._log, self._log.random
        lost = random.random() < log.loses

        def decide() -> tuple[int, Outcome] | None:
            if not log.leads:
                return None
            outcome = log.decide(body, self._node)
            return len(log.states) - 1, outcome

        if lost and random.random() < 0.7:
            log.clock.after(int(random.random() * 20 * SECOND), decide)
            await self._answer(lambda: None)
        decided: tuple[int, Outcome] = await self._answer(decide, lost=lost)
        index, outcome = decided
        await self.applied.wait_for(index)
        return outcome

    async def read_index(self) -> int:
        """Returns once this node knows what was decided before."""
        log = self._log
        index: int = await self._answer(lambda: len(log.states) - 1 if log.leads else None)
        await self.applied.wait_for(index)
        return index

    async def _answer(self, question: Callable[[], Any], *, lost: bool = False) -> Any:
        """What the leader says; None is no answer."""
        log, loop = self._log, self.loop
        found: asyncio.Future[Any] = loop.create_future()

        def ask() -> None:
            answer = question()
            if answer is not None and not lost:
                log.clock.after(log.delay(), loop.take, _set, found, answer)

        log.clock.after(log.delay(), ask)
        try:
            async with asyncio.timeout(PATIENCE / SECOND):
                return await found
        except TimeoutError:
            raise BlixardError(Code.UNAVAILABLE, "nobody has answered", retry_after=0.5) from None


def _set(future: asyncio.Future[Any], answer: Any) -> None:
    if not future.done():
        future.set_result(answer)
