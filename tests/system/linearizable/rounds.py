"""One round: run clients on every member, inject faults, and check the history."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.support.clusters.faultable import FaultableCluster
from tests.support.consistency.linearizability import UNKNOWN, check
from tests.system.linearizable.clients import Client, History
from tests.system.linearizable.faults import INTERVAL_MAX, INTERVAL_MIN, Fault, random_faults
from tests.system.linearizable.workload import Workload

KEYS = 4
CLIENTS = ("changes", "reads")
"""The clients of each member. The reader continues while the writer is blocked without a quorum."""


@dataclass(frozen=True, kw_only=True)
class Verdict:
    """The result of a round. `faults` are in order, and `violations` is empty on success."""

    seed: int
    history: History
    faults: tuple[str, ...]
    violations: str

    def __str__(self) -> str:
        operations = self.history.operations
        lost = sum(op.answer is UNKNOWN for op in operations)
        verdict = f"VIOLATION: {self.violations}" if self.violations else "linearizable"
        return (
            f"seed {self.seed}: {len(operations)} calls, {lost} without an answer, "
            f"{len(self.faults)} faults: {verdict}"
        )


async def run_round(
    cluster: FaultableCluster,
    workload: Callable[[Sequence[str]], Workload],
    seed: int,
    seconds: float,
    *,
    faults: Iterator[Fault] | None = None,
    log_fault: Callable[[str], None] = lambda line: None,
) -> Verdict:
    """Run one round on a healthy cluster, and leave the cluster healthy.

    The seed determines the faults and calls, but not their timing.

    :param workload: creates a client's workload for the given keys.
    :param faults: replaces the faults that the seed would choose.
    """
    rng = random.Random(seed)
    # Each round uses new keys, so earlier rounds do not affect it.
    tag = rng.randbytes(4).hex()
    keys = [f"r{tag}-{number}" for number in range(KEYS)]
    history, ending = History(), asyncio.Event()
    clients = [
        Client(
            f"{home}-{kind}",
            workload(keys),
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
            for fault in faults or random_faults(rng, single_node=len(cluster.names) == 1):
                # Randomizes the time of the fault.
                await asyncio.sleep(rng.uniform(INTERVAL_MIN, INTERVAL_MAX))
                if time.monotonic() > until:
                    break
                happened.append(await fault(cluster, rng))
                log_fault(happened[-1])
            ending.set()
            await cluster.recover()
        for client in clients[:: len(CLIENTS)]:
            await client.read_all()
    finally:
        for client in clients:
            await client.close()
    violation = await asyncio.to_thread(check, history.operations, clients[0].model)
    violations = [*history.contradictions, *([str(violation)] if violation else [])]
    return Verdict(
        seed=seed, history=history, faults=tuple(happened), violations="; ".join(violations)
    )
