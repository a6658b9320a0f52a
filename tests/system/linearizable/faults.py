"""What goes wrong in a round, drawn from its seed."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator

from tests.support.clusters.faultable import FaultableCluster

Fault = Callable[[FaultableCluster, random.Random], Awaitable[str]]

SHORTEST, LONGEST = 0.2, 3.0
"""Seconds between two faults: some are over before anybody has noticed, some cost the lead."""

TWICE = 0.3
"""How often a second fault comes before the first one is repaired."""


async def kill(cluster: FaultableCluster, rng: random.Random) -> str:
    """kill -9 of one member."""
    name = rng.choice(cluster.names)
    await cluster.kill(name)
    return f"kill {name}"


async def kill_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """kill -9 of the one that matters most."""
    return await _to_leader(cluster, "kill", cluster.kill)


async def kill_all(cluster: FaultableCluster, rng: random.Random) -> str:
    """As when the power fails, but that what was written stays."""
    await asyncio.gather(*map(cluster.kill, cluster.names))
    return "kill all"


async def freeze(cluster: FaultableCluster, rng: random.Random) -> str:
    """SIGSTOP: the member wakes up later, and takes it for no time at all."""
    name = rng.choice(cluster.names)
    cluster.freeze(name)
    return f"freeze {name}"


async def freeze_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """The one that believes to lead when it wakes up."""

    async def stop(name: str) -> None:
        cluster.freeze(name)

    return await _to_leader(cluster, "freeze", stop)


async def isolate(cluster: FaultableCluster, rng: random.Random) -> str:
    """One member against the rest."""
    name = rng.choice(cluster.names)
    cluster.network.split([name], [other for other in cluster.names if other != name])
    return f"isolate {name}"


async def isolate_leader(cluster: FaultableCluster, rng: random.Random) -> str:
    """It goes on believing to lead for a while, and clients still reach it."""

    async def cut(name: str) -> None:
        cluster.network.split([name], [other for other in cluster.names if other != name])

    return await _to_leader(cluster, "isolate", cut)


async def cut_one_way(cluster: FaultableCluster, rng: random.Random) -> str:
    """One member is no longer heard by another one, but hears it."""
    sender, receiver = rng.sample(cluster.names, 2)
    cluster.network.cut(sender, receiver)
    return f"cut {sender} -> {receiver}"


async def repair(cluster: FaultableCluster, rng: random.Random) -> str:
    """Everybody runs and hears the others, but nobody waits until they have caught up."""
    await cluster.clear_faults()
    return "repair"


async def _to_leader(
    cluster: FaultableCluster, what: str, do: Callable[[str], Awaitable[None]]
) -> str:
    try:
        async with asyncio.timeout(1):
            name = await cluster.leader()
    except TimeoutError:
        return f"{what} nobody: none leads"
    await do(name)
    return f"{what} leader {name}"


BREAK: tuple[Fault, ...] = (
    *(kill, kill_leader, kill_all, freeze, freeze_leader),
    *(isolate, isolate_leader, cut_one_way),
)


def drawn(rng: random.Random, alone: bool) -> Iterator[Fault]:
    """One fault or two at a time, and repair, without end. One member alone has no network."""
    possible = (kill_all, freeze) if alone else BREAK
    while True:
        yield rng.choice(possible)
        if rng.random() < TWICE:
            yield rng.choice(possible)
        yield repair
