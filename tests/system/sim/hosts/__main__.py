"""Simulates migrations between hosts, with operator requests and faults chosen from a seed.

    python -m tests.system.sim.hosts --seeds 10000    # from a random seed
    python -m tests.system.sim.hosts --seed 7         # replay one seed

The exit code is 1 if a guest ran twice or was lost, or an operation did not end. Otherwise it is 0.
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

PROGRESS_EVERY = 500
"""The number of runs between progress lines."""
FAILURES_MAX = 10
"""The command stops after this many failed seeds."""

SEEDS_FOR_A_MIGRATION = 10
"""With at least this many seeds, some migration must complete."""


def main(
    arguments: list[str] | None = None,
    *,
    program: str = "tests.system.sim.hosts",
    run: Callable[[int, float], Outcome] = simulation.run,
) -> int:
    """Run the command and return the exit code."""
    parser = argparse.ArgumentParser(prog=f"python -m {program}")
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="runs (default: 1)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed (default: random)")
    parser.add_argument(
        "--seconds",
        type=int,
        default=SECONDS,
        help=f"simulated seconds per run (default: {SECONDS})",
    )
    options = parser.parse_args(arguments)
    first = options.seed
    if first is None:
        first = random.SystemRandom().randrange(2**31)
    gc.freeze()  # keeps the program's own objects out of the collection after each run
    started, migrations, completed, failed = time.process_time(), 0, 0, []
    for count, seed in enumerate(range(first, first + options.seeds), start=1):
        outcome = run(seed, options.seconds)
        migrations, completed = migrations + outcome.migrations, completed + outcome.completed
        if outcome.violation:
            failed.append(seed)
            print(f"seed {seed}: FAIL {outcome.violation}", flush=True)
        finished = count == options.seeds or len(failed) == FAILURES_MAX
        if count % PROGRESS_EVERY == 0 or finished:
            spent = time.process_time() - started
            summary = (
                f"{count} seeds from {first}: {migrations:,} migrations, {completed:,} completed"
            )
            print(f"{summary}, {len(failed)} seeds failed, {spent:.0f} s of a core", flush=True)
        if finished:
            break
    if options.seeds >= SEEDS_FOR_A_MIGRATION and not completed:
        print("no migration completed, so the runs tested nothing", flush=True)
        return 1
    return 1 if failed else 0


def repeatable(program: str) -> None:
    """Restart with a fixed hash seed, because set order must not vary between runs of a seed."""
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", program, *sys.argv[1:]])


if __name__ == "__main__":
    repeatable("tests.system.sim.hosts")
    sys.exit(main())
