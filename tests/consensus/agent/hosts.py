"""Raft members and agents in one process, connected by real TLS sockets."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap, create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from blixard.transport.grpc.peer import PeerCallbacks, PeerNetwork
from tests.consensus.raft.state_machines import Ledger
from tests.support.security.member_certificates import CLUSTER, authority, member
from tests.transport.grpc.peer.harness import free_port

SECONDS = 120
MEMBERS = (1, 2, 3)


@dataclass
class Host:
    """A running node."""

    engine: RaftEngine
    network: PeerNetwork
    machine: Ledger


@dataclass
class Hosts:
    """Nodes by ID, each with its own data directory."""

    root: Path
    options: Options = field(default_factory=Options)
    running: dict[int, Host] = field(default_factory=dict)
    ports: dict[int, int] = field(default_factory=dict)
    via: dict[int, int] = field(default_factory=dict)
    """Ports of relays through which agents reach members."""
    removed: set[int] = field(default_factory=set)
    fatal: list[str] = field(default_factory=list)

    def bootstrap_members(self) -> None:
        """Create the data directories of the initial members."""
        for number in MEMBERS:
            create_for_bootstrap(
                self._directory(number), identity(number), ConfState(voters=MEMBERS), ()
            )

    async def join(self, *numbers: int, known: Iterable[int] = MEMBERS) -> None:
        """Create and start agents that know the members in `known`."""
        for number in numbers:
            create_for_join(self._directory(number), identity(number, agent=True), known)
        await self.start(*numbers)

    async def start(self, *numbers: int) -> None:
        """Start nodes from their existing data directories."""
        await asyncio.gather(*map(self._start, numbers))

    async def stop(self, *numbers: int) -> None:
        """Stop nodes gracefully."""
        for number in numbers:
            host = self.running.pop(number)
            await host.engine.stop()
            await host.network.close(0)

    async def kill(self, number: int) -> None:
        """Halt a node without a graceful shutdown."""
        host = self.running.pop(number)
        assert host.engine._member is not None
        host.engine._member.halt()
        await host.network.close(0)
        await host.engine.stop()

    def engine(self, number: int) -> RaftEngine:
        return self.running[number].engine

    def followed(self, agent: int) -> int:
        """Return the member that an agent follows, or 0."""
        following: int = self.engine(agent)._member._follower.member  # type: ignore[union-attr]
        return following

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(SECONDS):
            while not condition():
                await asyncio.sleep(0.02)  # there is no event to wait for

    async def leader(self) -> int:
        """Wait for a leader and return its ID."""
        found = 0

        def has_leader() -> bool:
            nonlocal found
            found = next((n for n, h in self.running.items() if h.engine.status().is_leader), 0)
            return found != 0

        await self.until(has_leader)
        return found

    async def request(self, request: str, text: str, *, at: int) -> int:
        """Propose an idempotent request, retrying until it is applied."""
        async with asyncio.timeout(SECONDS):
            while True:
                try:
                    result = await self.engine(at).propose(f"{request}={text}".encode())
                except BlixardError as error:
                    assert error.code is Code.UNAVAILABLE, error
                    await asyncio.sleep(0.05)
                else:
                    assert isinstance(result, int)
                    return result

    async def agree(self) -> Ledger:
        """Wait until all nodes have the same state, and return that state."""
        async with asyncio.timeout(SECONDS):
            index = await self.engine(await self.leader()).read_index()
            for host in self.running.values():
                await host.engine.wait_applied(index)
        machines = [host.machine for host in self.running.values()]
        assert len({machine.digest() for machine in machines}) == 1
        return machines[0]

    async def _start(self, number: int) -> None:
        port = self.ports.setdefault(number, free_port())
        peer = member(number)
        network = PeerNetwork(
            peer,
            authority().issue(peer),
            PeerCallbacks(
                is_member=lambda _, other: other not in self.removed,
                address=lambda to: self._address(number, to),
            ),
            incarnation=1,
            address=f"127.0.0.1:{port}",
        )
        machine = Ledger()
        engine = RaftEngine(
            machine,
            network,
            open_store=partial(
                RaftStore.open, self._directory(number), options=StoreOptions(segment_bytes=20_000)
            ),
            random=random.Random(number).randrange,
            options=self.options,
            on_fatal=self.fatal.append,
        )
        await network.listen(f"127.0.0.1:{port}", engine)
        await engine.start()
        self.running[number] = Host(engine, network, machine)

    def _address(self, number: int, to: int) -> str:
        port = (number not in MEMBERS and self.via.get(to)) or self.ports.get(to)
        return f"127.0.0.1:{port}" if port else ""

    def _directory(self, number: int) -> Path:
        return self.root / str(number)


def identity(number: int, *, agent: bool = False) -> Identity:
    return Identity(cluster_id=CLUSTER, node_id=number, incarnation=1, agent=agent)


@asynccontextmanager
async def running(
    root: Path, agents: Iterable[int] = (), options: Options | None = None
) -> AsyncIterator[Hosts]:
    """Run three members with an elected leader, and the given agents."""
    hosts = Hosts(root, options or Options(leader_wait_seconds=60))
    hosts.bootstrap_members()
    await hosts.start(*MEMBERS)
    try:
        await hosts.leader()
        await hosts.join(*agents)
        yield hosts
    finally:
        await hosts.stop(*hosts.running)
    assert not hosts.fatal
