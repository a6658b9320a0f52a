"""Real daemons under kill -9, SIGSTOP, partitions and restarts: is what clients see linearizable?

    python -m tests.system.linearizable --rounds 50
    python -m tests.system.linearizable --seed 7 --members 5 --seconds 20

One line a round: its seed and the verdict. The history of a violation is kept in a file. Exit
codes: 0 all rounds are linearizable, 1 one is not. A seed repeats the faults and the calls, not
the moments at which they meet.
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
from tests.system.linearizable.rounds import Verdict, play
from tests.system.linearizable.vms import Vms, prepare
from tests.system.linearizable.workload import Subject


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    options = _parser().parse_args(arguments)
    return asyncio.run(_rounds(options))


async def _rounds(options: argparse.Namespace) -> int:
    first = random.SystemRandom().randrange(2**32) if options.seed is None else options.seed
    say = (lambda line: print(f"    {line}", flush=True)) if options.verbose else _nothing
    violations = 0
    async with AsyncExitStack() as stack:
        root = stack.enter_context(scratch_directory())
        subject: Callable[[Sequence[str]], Subject]
        cluster: FaultableCluster
        if options.engine:
            engines = await stack.enter_async_context(EngineCluster(root, size=options.members))
            cluster, subject = engines, partial(Calls, engines.addresses)
        else:
            daemons = await stack.enter_async_context(Cluster(root, size=options.members))
            await prepare(daemons, root)
            cluster, subject = daemons, partial(Vms, daemons.endpoints)
        for seed in range(first, first + options.rounds):
            verdict = await play(cluster, subject, seed, options.seconds, say=say)
            print(verdict, flush=True)
            if verdict.wrong:
                violations += 1
                print(f"  its history is in {keep(verdict)}", flush=True)
    return 1 if violations else 0


def keep(verdict: Verdict) -> Path:
    """Write down what led to a violation."""
    with tempfile.NamedTemporaryFile(
        "w", prefix=f"history-{verdict.seed}-", suffix=".txt", delete=False
    ) as file:
        file.write(f"{verdict}\n{'; '.join(verdict.faults)}\n\n{verdict.history}")
    return Path(file.name)


def _nothing(line: str) -> None:
    pass


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.linearizable", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--rounds", type=int, default=1, help="how many (default: 1)")
    parser.add_argument("--seed", type=int, help="of the first round (default: drawn)")
    parser.add_argument("--members", type=int, default=3, help="of the cluster (default: 3)")
    parser.add_argument("--seconds", type=float, default=12, help="of faults a round (default: 12)")
    parser.add_argument(
        "--engine", action="store_true", help="registers over the bare engine, without daemons"
    )
    parser.add_argument("--verbose", action="store_true", help="name each fault as it happens")
    return parser


if __name__ == "__main__":
    sys.exit(main())
