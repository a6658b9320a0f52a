"""Planted bugs: does every known mistake in Raft, in the node around it, and in how VMs move, get
caught?

    python -m tests.system.sim.planted                # all of them, and the core as it is
    python -m tests.system.sim.planted figure_8_commit ...
    python -m tests.system.sim.planted --simulate     # what simulation alone finds

Each defect is put into the program by replacing one function. One in the core has to be caught by
a written scenario, or by simulation within a few seeds; one around it by simulation of whole nodes;
one in how VMs move by a search through all orders.
Exit codes: 0 all caught, 1 not.
"""

from __future__ import annotations

import argparse
import sys
import time
from dataclasses import dataclass

from tests.support.raft.scenarios import SCENARIOS, first_difference
from tests.system.sim import core_run
from tests.system.sim.nodes import run as node_run
from tests.system.sim.nodes.planted_node import NODE_DEFECTS, NodeDefect
from tests.system.sim.planted_core import DEFECTS, Defect
from tests.system.sim.planted_migration import MOVE_DEFECTS, MoveDefect

# Simulation gets this many seeds to find a defect that no scenario shows.
SEEDS = 30
FIRST_SEED = 1
EVENTS = 6_000


@dataclass(frozen=True)
class Verdict:
    """What caught a defect, or nothing did."""

    name: str
    caught_by: str
    said: str


def judge(defect: Defect, *, by_scenario: bool = True) -> Verdict:
    """Plant a defect and look for it, by the scenario that names it first."""
    with defect.planted():
        if isinstance(defect, MoveDefect):
            said = defect.find()
            return Verdict(defect.name, "search" if said else "", said)
        for name in defect.scenarios if by_scenario else ():
            said = first_difference(SCENARIOS / f"{name}.txt")
            if said:
                return Verdict(defect.name, f"scenario {name}", said)
        if defect.simulated:
            for seed in range(FIRST_SEED, FIRST_SEED + SEEDS):
                outcome = _run(defect, seed)
                if outcome.violation:
                    return Verdict(defect.name, f"simulation, seed {seed}", outcome.violation)
    return Verdict(defect.name, "", "")


def _run(defect: Defect, seed: int) -> core_run.Outcome:
    if isinstance(defect, NodeDefect):
        return node_run.run(seed, EVENTS, defect.options)
    return core_run.run(seed, EVENTS)


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.planted")
    parser.add_argument("names", nargs="*", metavar="NAME", help="of defects (default: all)")
    parser.add_argument("--simulate", action="store_true", help="what simulation alone finds")
    options = parser.parse_args(arguments)
    names = options.names
    chosen = [
        defect
        for defect in (*DEFECTS, *NODE_DEFECTS, *MOVE_DEFECTS)
        if not names or defect.name in names
    ]
    started, missed = time.monotonic(), 0
    for defect in chosen:
        verdict = judge(defect, by_scenario=not options.simulate)
        missed += not verdict.caught_by
        said = verdict.said.splitlines()[0] if verdict.said else ""
        print(f"{defect.name:<32} {verdict.caught_by or 'NOT CAUGHT':<40} {said}", flush=True)
    print(f"{len(chosen)} planted, {missed} not caught, {time.monotonic() - started:.0f} s")
    return 1 if missed or not chosen else 0


if __name__ == "__main__":
    sys.exit(main())
