"""Checks that clients see a linearizable history under SIGKILL, SIGSTOP, partitions and restarts.

    python -m tests.system.linearizable --rounds 50
    python -m tests.system.linearizable --seed 7 --members 5 --seconds 20

Prints the seed and verdict of each round, and saves the history of a violation to a file. The exit
code is 1 if a round is not linearizable, otherwise 0. A seed reproduces the faults and calls, but
not their timing.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from tests.support.clusters.daemons import Cluster
from tests.support.clusters.faultable import FaultableCluster
from tests.support.programs.daemon import scratch_directory
from tests.system.linearizable.objects import Calls, EngineCluster
from tests.system.linearizable.rounds import Verdict, run_round
from tests.system.linearizable.vms import Vms, prepare
from tests.system.linearizable.workload import Workload


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit code."""
    options = _parser().parse_args(arguments)
    return asyncio.run(_rounds(options))


async def _rounds(options: argparse.Namespace) -> int:
    first = random.SystemRandom().randrange(2**32) if options.seed is None else options.seed
    log_fault = (lambda line: print(f"    {line}", flush=True)) if options.verbose else _ignore
    violations = 0
    async with AsyncExitStack() as stack:
        root = stack.enter_context(scratch_directory())
        workload: Callable[[Sequence[str]], Workload]
        cluster: FaultableCluster
        if options.engine:
            engines = await stack.enter_async_context(EngineCluster(root, size=options.members))
            cluster, workload = engines, partial(Calls, engines.addresses)
        else:
            daemons = await stack.enter_async_context(Cluster(root, size=options.members))
            await prepare(daemons, root)
            cluster, workload = daemons, partial(Vms, daemons.endpoints)
        for seed in range(first, first + options.rounds):
            verdict = await run_round(cluster, workload, seed, options.seconds, log_fault=log_fault)
            print(verdict, flush=True)
            if verdict.violations:
                violations += 1
                print(f"  its history is in {save_history(verdict)}", flush=True)
    return 1 if violations else 0


def save_history(verdict: Verdict) -> Path:
    """Save the history of a violation to a file and return its path."""
    with tempfile.NamedTemporaryFile(
        "w", prefix=f"history-{verdict.seed}-", suffix=".txt", delete=False
    ) as file:
        file.write(f"{verdict}\n{'; '.join(verdict.faults)}\n\n{verdict.history}")
    return Path(file.name)


def _ignore(line: str) -> None:
    pass


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.linearizable", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--rounds", type=int, default=1, help="number of rounds (default: 1)")
    parser.add_argument("--seed", type=int, help="seed of the first round (default: random)")
    parser.add_argument("--members", type=int, default=3, help="cluster size (default: 3)")
    parser.add_argument(
        "--seconds", type=float, default=12, help="duration of a round (default: 12)"
    )
    parser.add_argument(
        "--engine", action="store_true", help="test registers on the Raft engine, without daemons"
    )
    parser.add_argument("--verbose", action="store_true", help="print each fault as it happens")
    return parser


if __name__ == "__main__":
    sys.exit(main())
