"""Deterministic simulation: faults drawn from a seed, invariants checked at every step.

    python -m tests.system.sim --seeds 100                    # whole nodes; the first seed is drawn
    python -m tests.system.sim --seed 7                       # one seed again
    python -m tests.system.sim --core --seeds 100             # the core of Raft alone, which is
    quicker

A seed replays to the same end. Exit codes: 0 everything held, 1 an invariant was violated.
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
    """Run the command; the exit code."""
    options = _parser().parse_args(arguments)
    simulation = core_run if options.core else node_run
    events = options.events or simulation.EVENTS
    again = (
        "python -m tests.system.sim --core --seed"
        if options.core
        else "python -m tests.system.sim --seed"
    )
    first = options.seed
    if first is None:
        first = random.SystemRandom().randrange(2**31)
    gc.freeze()  # after each run its garbage is looked for, and the program is none
    outcomes = []
    for seed in range(first, first + options.seeds):
        outcome = simulation.run(seed, events)
        outcomes.append(outcome)
        if outcome.violation or options.seeds == 1 or options.verbose:
            print(text(outcome), flush=True)
    failed = [outcome for outcome in outcomes if outcome.violation]
    print(
        f"{len(outcomes)} seeds from {first}: {total(outcomes)}, {len(failed)} failed"
        + "".join(f"\n  {again} {outcome.seed} --events {events}" for outcome in failed)
    )
    return 1 if failed else 0


def text(outcome: Outcome) -> str:
    """A run for people."""
    verdict = f"FAIL {outcome.violation}" if outcome.violation else "held"
    return f"seed {outcome.seed}: {total([outcome])}: {verdict}"


def total(outcomes: list[Outcome]) -> str:
    """What several runs did, and how fast."""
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
    parser.add_argument("--core", action="store_true", help="the core of Raft alone")
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="runs (default: 1)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed (default: drawn)")
    parser.add_argument(
        "--events",
        type=int,
        help=f"of each run (default: {node_run.EVENTS}, of the core {core_run.EVENTS})",
    )
    parser.add_argument("--verbose", action="store_true", help="a line for each seed")
    return parser


if __name__ == "__main__":
    sys.exit(main())
