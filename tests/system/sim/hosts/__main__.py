"""Hosts whose guests move, under orders and faults that are drawn from a seed.

    python -m tests.system.sim.hosts --seeds 10000    # the first seed is drawn
    python -m tests.system.sim.hosts --seed 7         # one seed again

Exit codes: 0 everything held, 1 two copies of a guest ran, one was lost, or an operation did not
end.
"""

from __future__ import annotations

import argparse
import gc
import os
import random
import sys
import time
from collections.abc import Callable

from tests.system.sim.hosts import run as simulation
from tests.system.sim.hosts.run import SECONDS, Outcome

EVERY = 500
"""So many runs, and a line says how far it is."""
FAILURES = 10
"""So many seeds fail, and it is enough."""

ENOUGH = 10
"""Among so many seeds some VM has moved."""


def main(
    arguments: list[str] | None = None,
    *,
    program: str = "tests.system.sim.hosts",
    run: Callable[[int, float], Outcome] = simulation.run,
) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog=f"python -m {program}")
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="runs (default: 1)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed (default: drawn)")
    parser.add_argument(
        "--seconds", type=int, default=SECONDS, help=f"of each run, simulated (default: {SECONDS})"
    )
    options = parser.parse_args(arguments)
    first = options.seed
    if first is None:
        first = random.SystemRandom().randrange(2**31)
    gc.freeze()  # after each run its garbage is looked for, and the program is none
    started, moves, completed, failed = time.process_time(), 0, 0, []
    for count, seed in enumerate(range(first, first + options.seeds), start=1):
        outcome = run(seed, options.seconds)
        moves, completed = moves + outcome.moves, completed + outcome.completed
        if outcome.violation:
            failed.append(seed)
            print(f"seed {seed}: FAIL {outcome.violation}", flush=True)
        over = count == options.seeds or len(failed) == FAILURES
        if count % EVERY == 0 or over:
            spent = time.process_time() - started
            said = f"{count} seeds from {first}: {moves:,} moves, {completed:,} completed"
            print(f"{said}, {len(failed)} seeds failed, {spent:.0f} s of a core", flush=True)
        if over:
            break
    if options.seeds >= ENOUGH and not completed:
        print("no VM has moved: that proves nothing", flush=True)
        return 1
    return 1 if failed else 0


def repeatable(program: str) -> None:
    """Have sets in one order, so that a seed leads to the same end each time."""
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", program, *sys.argv[1:]])


if __name__ == "__main__":
    repeatable("tests.system.sim.hosts")
    sys.exit(main())
