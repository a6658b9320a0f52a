"""Agents: time until 100 agents that follow the leader of three members have applied a change.

The members are separate processes, and the agents run in this process. Normally an agent chooses a
member other than the leader. Here the agents know only the leader, which must carry the load
without losing leadership.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import SystemRandom

import grpc

from bench.common.load import P99
from bench.consensus.kv_service import KEY_BYTES, LEADS, OPTIONS, PUT, Table
from bench.report import Progress, Report, Target
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.store import RaftStore
from blixard.transport.grpc.peer import PeerCallbacks, PeerNetwork
from tests.support.programs.daemon import scratch_directory
from tests.support.raft.engines import Engines, engines, free_ports
from tests.support.security.member_certificates import CLUSTER, authority, member

AGENTS = 100
START_CONCURRENCY = 10
PROPAGATION_SECONDS_MAX = 1.0
INTERVAL_SECONDS = 0.1


class ApplyTimes:
    """An agent's state machine, which records when each key was applied."""

    def __init__(self) -> None:
        self.times: dict[bytes, float] = {}

    def apply(self, index: int, payload: bytes) -> object:
        """See StateMachine."""
        self.times[payload[:KEY_BYTES]] = time.perf_counter()
        return index

    def snapshot(self) -> Iterator[bytes]:
        """See StateMachine."""
        return iter([b"{}"])

    def decode(self, data: bytes) -> bytes:
        """See StateMachine."""
        return data

    def restore(self, data: bytes, index: int) -> None:
        """See StateMachine."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    changes = 20 if quick else 200
    with (
        scratch_directory() as root,
        engines(root, Table, size=3, options=OPTIONS) as cluster,
    ):
        seen, leads = asyncio.run(_measure(cluster, root, changes, progress))
    p99 = statistics.quantiles(seen, n=100)[P99]
    return Report(
        name="raft_agents",
        runs=changes,
        results={
            "agents": AGENTS,
            "seen_seconds_median": statistics.median(seen),
            "seen_seconds_p99": p99,
            "seen_seconds_max": max(seen),
        },
        targets=(
            Target(
                what=f"seconds until {AGENTS} agents have a change, p99",
                value=p99,
                op="<=",
                target=PROPAGATION_SECONDS_MAX,
            ),
            Target(what="the leader is unchanged", value=float(leads), op=">=", target=1),
        ),
    )


async def _measure(
    cluster: Engines, root: Path, changes: int, progress: Progress
) -> tuple[list[float], bool]:
    leader = await _leader(cluster)
    async with (
        grpc.aio.insecure_channel(cluster.address(leader)) as channel,
        _agents(cluster, root, leader) as agents,
    ):
        put = channel.unary_unary(PUT)
        await put(_key(0))
        await _wait_applied_by_all(agents, _key(0))
        progress(f"{AGENTS} agents follow the leader, member {leader}")
        acknowledged = {}
        for number in range(1, changes + 1):
            await put(_key(number))
            acknowledged[_key(number)] = time.perf_counter()
            await asyncio.sleep(INTERVAL_SECONDS)
        await _wait_applied_by_all(agents, _key(changes))
        seen = [
            max(0.0, agent.times[key] - at) for agent in agents for key, at in acknowledged.items()
        ]
        return seen, await _leader(cluster) == leader


def _key(number: int) -> bytes:
    return b"%016d" % number


async def _wait_applied_by_all(agents: list[ApplyTimes], key: bytes) -> None:
    async with asyncio.timeout(120):
        while not all(key in agent.times for agent in agents):
            await asyncio.sleep(0.05)


async def _leader(cluster: Engines) -> int:
    while True:
        for number in cluster.numbers:
            async with grpc.aio.insecure_channel(cluster.address(number)) as channel:
                if await channel.unary_unary(LEADS)(b"", wait_for_ready=True):
                    return number
        await asyncio.sleep(0.1)


@asynccontextmanager
async def _agents(cluster: Engines, root: Path, leader: int) -> AsyncIterator[list[ApplyTimes]]:
    """Start the agents, START_CONCURRENCY at a time, and yield their state machines."""
    running: list[tuple[RaftEngine, PeerNetwork]] = []
    states = [ApplyTimes() for _ in range(AGENTS)]
    turns = asyncio.Semaphore(START_CONCURRENCY)

    async def start(number: int, state: ApplyTimes, port: int) -> None:
        directory, address = root / f"agent-{number}", f"127.0.0.1:{port}"
        identity = Identity(cluster_id=CLUSTER, node_id=number, incarnation=1, agent=True)
        async with turns:
            create_for_join(directory, identity, [leader])
            who = member(number)
            wire = PeerNetwork(
                who,
                authority().issue(who),
                PeerCallbacks(
                    is_member=lambda *_: True, address=lambda to: cluster.dial.get(to, "")
                ),
                incarnation=1,
                address=address,
            )
            engine = RaftEngine(
                state,
                wire,
                open_store=partial(RaftStore.open, directory),
                random=SystemRandom().randrange,
            )
            running.append((engine, wire))
            await wire.listen(address, engine)
            await engine.start()

    try:
        async with asyncio.TaskGroup() as tasks:
            for number, (state, port) in enumerate(
                zip(states, free_ports(AGENTS), strict=True), start=100
            ):
                tasks.create_task(start(number, state, port))
        yield states
    finally:
        for engine, wire in running:
            await engine.stop()
            await wire.close(0)
