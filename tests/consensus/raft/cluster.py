"""A cluster of Raft engines in one process, with data directories, a network and crashes."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from blixard.consensus.core.messages import ConfState
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap, create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from tests.consensus.raft.network import Wire, Wires
from tests.consensus.raft.state_machines import Ledger

SECONDS = 120
"""Timeout for any step, generous enough for a busy machine."""

QUICK = Options(tick_seconds=0.02, leader_wait_seconds=60)
SMALL = StoreOptions(segment_bytes=20_000)


class Cluster:
    """Members by ID, each with its own data directory."""

    def __init__(
        self, root: Path, options: Options = QUICK, machine: Callable[[], Ledger] = Ledger
    ) -> None:
        self._root = root
        self._machine = machine
        self.options = options
        self.wires = Wires()
        self.engines: dict[int, RaftEngine] = {}
        self.machines: dict[int, Ledger] = {}
        self.fatal: list[str] = []

    def found(self, *numbers: int) -> None:
        """Create the data directories of the initial voters."""
        for number in numbers:
            create_for_bootstrap(
                self._root / str(number), _identity(number), ConfState(voters=numbers), ()
            )

    async def join(self, number: int) -> None:
        """Create and start a joining member."""
        create_for_join(self._root / str(number), _identity(number))
        await self.start(number)

    async def start(self, *numbers: int) -> None:
        """Start members from their existing data directories."""
        for number in numbers:
            self.machines[number] = self._machine()
            self.engines[number] = self.wires.inboxes[number] = RaftEngine(
                self.machines[number],
                Wire(self.wires, number),
                open_store=partial(RaftStore.open, self._root / str(number), options=SMALL),
                random=random.Random(number).randrange,
                options=self.options,
                on_fatal=self.fatal.append,
            )
        await asyncio.gather(*(self.engines[number].start() for number in numbers))

    async def stop(self, *numbers: int) -> None:
        """Stop members gracefully."""
        for number in numbers:
            await self.engines.pop(number).stop()
            del self.wires.inboxes[number]

    async def crash(self, number: int) -> None:
        """Halt a member without a graceful shutdown."""
        del self.wires.inboxes[number]
        engine = self.engines.pop(number)
        assert engine._member is not None
        engine._member.halt()
        await engine.stop()

    async def leader(self) -> int:
        """Wait until a majority agrees on a leader, and return its ID."""
        async with asyncio.timeout(SECONDS):
            while True:
                seen = [engine.status() for engine in self.engines.values()]
                newest = max(status.term for status in seen)
                leaders = [
                    status.leader for status in seen if status.term == newest and status.leader
                ]
                if leaders and len(leaders) > len(seen) // 2 and leaders[0] in self.engines:
                    return leaders[0]
                await asyncio.sleep(self.options.tick_seconds)

    async def followers(self) -> list[int]:
        """Return the IDs of all running members except the leader."""
        leader = await self.leader()
        return [number for number in self.engines if number != leader]

    async def request(self, request: str, text: str, *, at: int) -> int:
        """Propose an idempotent request on member `at`, retrying until it is applied."""
        async with asyncio.timeout(SECONDS):
            while True:
                try:
                    result = await self.engines[at].propose(f"{request}={text}".encode())
                except KeyError:
                    await asyncio.sleep(self.options.tick_seconds)  # the member is down
                except OutcomeUnknown:
                    continue
                except BlixardError as error:
                    assert error.code is Code.UNAVAILABLE, error
                    await asyncio.sleep(self.options.tick_seconds)
                else:
                    assert isinstance(result, int)
                    return result

    async def agree(self) -> Ledger:
        """Wait until all members have the same state, and return that state."""
        async with asyncio.timeout(SECONDS):
            index = await self.engines[await self.leader()].read_index()
            for engine in self.engines.values():
                await engine.wait_applied(index)
        machines = [self.machines[number] for number in self.engines]
        assert len({machine.digest() for machine in machines}) == 1
        return machines[0]

    async def close(self) -> None:
        await self.stop(*self.engines)
        assert not self.fatal


@asynccontextmanager
async def running(
    root: Path,
    numbers: Iterable[int] = (1, 2, 3),
    options: Options = QUICK,
    machine: Callable[[], Ledger] = Ledger,
) -> AsyncIterator[Cluster]:
    """Run a new cluster that has elected a leader."""
    cluster = Cluster(root, options, machine)
    cluster.found(*numbers)
    await cluster.start(*numbers)
    try:
        await cluster.leader()
        yield cluster
    finally:
        await cluster.close()


def _identity(number: int) -> Identity:
    return Identity(cluster_id="c", node_id=number, incarnation=1)
