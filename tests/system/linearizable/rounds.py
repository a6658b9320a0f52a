"""One round: clients at every member, faults meanwhile, and what to make of the answers."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.support.clusters.faultable import FaultableCluster
from tests.support.consistency.linearizability import UNKNOWN, check
from tests.system.linearizable.clients import Client, History
from tests.system.linearizable.faults import LONGEST, SHORTEST, Fault, drawn
from tests.system.linearizable.workload import Subject

KEYS = 4
CLIENTS = ("changes", "reads")
"""Of each member: one waits while its member cannot decide, the other goes on asking it."""


@dataclass(frozen=True, kw_only=True)
class Verdict:
    """What one round came to. `faults` are in order; `wrong` is empty where all is well."""

    seed: int
    history: History
    faults: tuple[str, ...]
    wrong: str

    def __str__(self) -> str:
        operations = self.history.operations
        lost = sum(one.answer is UNKNOWN for one in operations)
        verdict = f"VIOLATION: {self.wrong}" if self.wrong else "linearizable"
        return (
            f"seed {self.seed}: {len(operations)} calls, {lost} without an answer, "
            f"{len(self.faults)} faults: {verdict}"
        )


async def play(
    cluster: FaultableCluster,
    subject: Callable[[Sequence[str]], Subject],
    seed: int,
    seconds: float,
    *,
    faults: Iterator[Fault] | None = None,
    say: Callable[[str], None] = lambda line: None,
) -> Verdict:
    """Play one round on a whole cluster, and leave it whole.

    The seed decides on faults and calls; when each of them happens is up to the machine.

    :param subject: makes a client's way to the objects of some keys.
    :param faults: instead of those that the seed draws.
    """
    rng = random.Random(seed)
    # Objects of this round alone: what earlier ones left does not matter.
    tag = rng.randbytes(4).hex()
    keys = [f"r{tag}-{number}" for number in range(KEYS)]
    history, ending = History(), asyncio.Event()
    clients = [
        Client(
            f"{home}-{kind}",
            subject(keys),
            [home, *(other for other in cluster.names if other != home)],
            runs=cluster.is_running,
            only_reads=kind == "reads",
            rng=random.Random(f"{seed} {home} {kind}"),
            history=history,
        )
        for home in cluster.names
        for kind in CLIENTS
    ]
    happened: list[str] = []
    try:
        async with asyncio.TaskGroup() as tasks:
            for client in clients:
                tasks.create_task(client.work(ending))
            until = time.monotonic() + seconds
            for fault in faults or drawn(rng, alone=len(cluster.names) == 1):
                await asyncio.sleep(rng.uniform(SHORTEST, LONGEST))  # random instants are the test
                if time.monotonic() > until:
                    break
                happened.append(await fault(cluster, rng))
                say(happened[-1])
            ending.set()
            await cluster.recover()
        for client in clients[:: len(CLIENTS)]:
            await client.look()
    finally:
        for client in clients:
            await client.close()
    violation = await asyncio.to_thread(check, history.operations, clients[0].model)
    wrong = [*history.contradictions, *([str(violation)] if violation else [])]
    return Verdict(seed=seed, history=history, faults=tuple(happened), wrong="; ".join(wrong))
