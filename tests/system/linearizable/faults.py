"""The faults of a round, chosen from its seed."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator

from tests.support.clusters.faultable import FaultableCluster

Fault = Callable[[FaultableCluster, random.Random], Awaitable[str]]

INTERVAL_MIN, INTERVAL_MAX = 0.2, 3.0
"""Seconds between faults. Short faults go unnoticed, and long faults cause an election."""

SECOND_FAULT_PROBABILITY = 0.3
"""The probability of a second fault before the first fault is repaired."""


async def kill(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGKILL one member."""
    name = rng.choice(cluster.names)
    await cluster.kill(name)
    return f"kill {name}"


async def kill_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGKILL the leader."""
    return await _to_leader(cluster, "kill", cluster.kill)


async def kill_all(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGKILL all members. Unlike in a power loss, unsynced writes survive."""
    await asyncio.gather(*map(cluster.kill, cluster.names))
    return "kill all"


async def freeze(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGSTOP one member, which does not notice the pause when it resumes."""
    name = rng.choice(cluster.names)
    cluster.freeze(name)
    return f"freeze {name}"


async def freeze_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGSTOP the leader, which still considers itself the leader when it resumes."""

    async def stop(name: str) -> None:
        cluster.freeze(name)

    return await _to_leader(cluster, "freeze", stop)


async def isolate(cluster: FaultableCluster, rng: random.Random) -> str:
    """Partition one member from the others."""
    name = rng.choice(cluster.names)
    cluster.network.split([name], [other for other in cluster.names if other != name])
    return f"isolate {name}"


async def isolate_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """Partition the leader from the other members. Clients can still reach it."""

    async def cut(name: str) -> None:
        cluster.network.split([name], [other for other in cluster.names if other != name])

    return await _to_leader(cluster, "isolate", cut)


async def cut_one_way(cluster: FaultableCluster, rng: random.Random) -> str:
    """Drop the traffic between two members in one direction."""
    sender, receiver = rng.sample(cluster.names, 2)
    cluster.network.cut(sender, receiver)
    return f"cut {sender} -> {receiver}"


async def repair(cluster: FaultableCluster, rng: random.Random) -> str:
    """Clear all faults, without waiting for the members to catch up."""
    await cluster.clear_faults()
    return "repair"


async def _to_leader(
    cluster: FaultableCluster, what: str, do: Callable[[str], Awaitable[None]]
) -> str:
    try:
        async with asyncio.timeout(1):
            name = await cluster.leader()
    except TimeoutError:
        return f"{what} skipped: no leader"
    await do(name)
    return f"{what} leader {name}"


FAULTS: tuple[Fault, ...] = (
    *(kill, kill_leader, kill_all, freeze, freeze_leader),
    *(isolate, isolate_leader, cut_one_way),
)


def random_faults(rng: random.Random, single_node: bool) -> Iterator[Fault]:
    """Endlessly yield one or two faults and then a repair. A single node has no network faults."""
    possible = (kill_all, freeze) if single_node else FAULTS
    while True:
        yield rng.choice(possible)
        if rng.random() < SECOND_FAULT_PROBABILITY:
            yield rng.choice(possible)
        yield repair
