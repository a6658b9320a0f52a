"""Deterministic simulation: faults are chosen from a seed, and invariants are checked at every
step.

    python -m tests.system.sim --seeds 100           # complete nodes, from a random seed
    python -m tests.system.sim --seed 7              # replay one seed
    python -m tests.system.sim --core --seeds 100    # only the Raft core, which is faster

A seed always gives the same run. The exit code is 1 if an invariant was violated, otherwise 0.
"""

from __future__ import annotations

import argparse
import gc
import random
import sys

from tests.system.sim import core_run
from tests.system.sim.core_run import Outcome
from tests.system.sim.nodes import run as node_run


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit code."""
    options = _parser().parse_args(arguments)
    simulation = core_run if options.core else node_run
    events = options.events or simulation.EVENTS
    replay_command = (
        "python -m tests.system.sim --core --seed"
        if options.core
        else "python -m tests.system.sim --seed"
    )
    first = options.seed
    if first is None:
        first = random.SystemRandom().randrange(2**31)
    gc.freeze()  # keeps the program's own objects out of the collection after each run
    outcomes = []
    for seed in range(first, first + options.seeds):
        outcome = simulation.run(seed, events)
        outcomes.append(outcome)
        if outcome.violation or options.seeds == 1 or options.verbose:
            print(format_outcome(outcome), flush=True)
    failed = [outcome for outcome in outcomes if outcome.violation]
    print(
        f"{len(outcomes)} seeds from {first}: {format_totals(outcomes)}, {len(failed)} failed"
        + "".join(f"\n  {replay_command} {outcome.seed} --events {events}" for outcome in failed)
    )
    return 1 if failed else 0


def format_outcome(outcome: Outcome) -> str:
    """Format the outcome of one run."""
    verdict = f"FAIL {outcome.violation}" if outcome.violation else "held"
    return f"seed {outcome.seed}: {format_totals([outcome])}: {verdict}"


def format_totals(outcomes: list[Outcome]) -> str:
    """Format the combined event counts and speed of several runs."""
    events = sum(outcome.events for outcome in outcomes)
    seconds = sum(outcome.seconds for outcome in outcomes)
    committed = sum(outcome.committed for outcome in outcomes)
    return (
        f"{events:,} messages, timers and disk completions, {committed:,} entries committed, "
        f"{events / max(seconds, 1e-9):,.0f} events/s a core"
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.sim", description="Simulate a cluster."
    )
    parser.add_argument("--core", action="store_true", help="simulate only the Raft core")
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="runs (default: 1)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed (default: random)")
    parser.add_argument(
        "--events",
        type=int,
        help=f"events per run (default: {node_run.EVENTS}, with --core {core_run.EVENTS})",
    )
    parser.add_argument("--verbose", action="store_true", help="print a line for each seed")
    return parser


if __name__ == "__main__":
    sys.exit(main())
