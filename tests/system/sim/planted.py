"""Checks that the simulations find known bugs in Raft, the node, migration and high availability.

    python -m tests.system.sim.planted                # all bugs
    python -m tests.system.sim.planted figure_8_commit ...
    python -m tests.system.sim.planted --simulate     # without the written scenarios

Each bug is planted by replacing a function. A bug in the Raft core must be found by a written
scenario, or by simulation within a few seeds. A bug in the node must be found by the simulation of
complete nodes, and the other bugs by a model check. The exit code is 0 if all bugs are found,
otherwise 1.
"""

from __future__ import annotations

import argparse
import re
import sys
import time
from dataclasses import dataclass

from tests.support.raft.scenarios import SCENARIOS, first_difference
from tests.system.sim import core_run
from tests.system.sim.nodes import run as node_run
from tests.system.sim.nodes.planted_node import NODE_DEFECTS, NodeDefect
from tests.system.sim.planted_core import DEFECTS, Defect
from tests.system.sim.planted_ha import HA_DEFECTS
from tests.system.sim.planted_migration import MIGRATION_DEFECTS
from tests.system.sim.planted_model import ModelDefect

# Simulation gets this many seeds to find a defect that no scenario shows.
SEEDS = 30
FIRST_SEED = 1
EVENTS = 6_000
_OUTDATED_PATCH = re.compile(r"\b(Attribute|Name|Type)Error\b")


@dataclass(frozen=True)
class Verdict:
    """How a defect was found. `caught_by` is empty if it was not found."""

    name: str
    caught_by: str
    detail: str

    def __post_init__(self) -> None:
        # A patch that no longer fits the code crashes, which must not count as finding the bug.
        assert not _OUTDATED_PATCH.search(self.detail), f"{self.name} is outdated: {self.detail}"


def find_defect(defect: Defect, *, by_scenario: bool = True) -> Verdict:
    """Plant a defect and search for it, starting with its scenarios."""
    with defect.planted():
        if isinstance(defect, ModelDefect):
            detail = defect.find()
            return Verdict(defect.name, "search" if detail else "", detail)
        for name in defect.scenarios if by_scenario else ():
            detail = first_difference(SCENARIOS / f"{name}.txt")
            if detail:
                return Verdict(defect.name, f"scenario {name}", detail)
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
    """Run the command and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.planted")
    parser.add_argument("names", nargs="*", metavar="NAME", help="defects to plant (default: all)")
    parser.add_argument("--simulate", action="store_true", help="skip the written scenarios")
    options = parser.parse_args(arguments)
    names = options.names
    chosen = [
        defect
        for defect in (*DEFECTS, *NODE_DEFECTS, *MIGRATION_DEFECTS, *HA_DEFECTS)
        if not names or defect.name in names
    ]
    started, missed = time.monotonic(), 0
    for defect in chosen:
        verdict = find_defect(defect, by_scenario=not options.simulate)
        missed += not verdict.caught_by
        detail = verdict.detail.splitlines()[0] if verdict.detail else ""
        print(f"{defect.name:<32} {verdict.caught_by or 'NOT CAUGHT':<40} {detail}", flush=True)
    print(f"{len(chosen)} planted, {missed} not caught, {time.monotonic() - started:.0f} s")
    return 1 if missed or not chosen else 0


if __name__ == "__main__":
    sys.exit(main())
