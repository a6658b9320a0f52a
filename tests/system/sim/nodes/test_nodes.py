"""Runs a sample of the node simulation, and checks that it finds bugs and is reproducible."""

from __future__ import annotations

import gc
import random

import pytest

from tests.system.sim.__main__ import format_outcome, main
from tests.system.sim.nodes.faults import Faults
from tests.system.sim.nodes.options import FAULTS
from tests.system.sim.nodes.planted_node import NODE_DEFECTS, NodeDefect
from tests.system.sim.nodes.run import run
from tests.system.sim.nodes.world import World
from tests.system.sim.planted import find_defect

SEEDS = 8
EVENTS = 3_000


@pytest.mark.slow
def test_random_seeds_satisfy_the_invariants(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**31)
    outcomes = [run(seed, EVENTS) for seed in range(first, first + SEEDS)]
    failed = [format_outcome(outcome) for outcome in outcomes if outcome.violation]
    assert not failed
    assert sum(outcome.committed for outcome in outcomes) > 100


@pytest.mark.slow
def test_same_seed_gives_the_same_run() -> None:
    first_run, second_run = run(11, EVENTS), run(11, EVENTS)
    assert (first_run.violation, second_run.violation) == ("", "")
    assert first_run.fingerprint == second_run.fingerprint
    assert run(12, EVENTS).fingerprint != first_run.fingerprint


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("defect", NODE_DEFECTS, ids=lambda defect: defect.name)
def test_a_planted_defect_is_caught(defect: NodeDefect) -> None:
    verdict = find_defect(defect)
    assert verdict.caught_by.startswith("simulation, seed"), verdict
    # The same run must pass without the defect.
    assert run(int(verdict.caught_by.split()[-1]), EVENTS, defect.options).violation == ""


def test_failing_seed_is_reproducible(capsys: pytest.CaptureFixture[str]) -> None:
    (defect,) = [defect for defect in NODE_DEFECTS if defect.name == "report_of_another_node"]
    with defect.planted():
        assert main(["--seed", "3", "--seeds", "4", "--events", "3000"]) == 1
        printed = capsys.readouterr().out
        command = printed.strip().splitlines()[-1].removeprefix("  python -m tests.system.sim ")
        assert main(command.split()) == 1
    _, found = capsys.readouterr().out.splitlines()[0].split("FAIL ")
    assert f"FAIL {found}\n" in printed


def test_world_is_garbage_collected_after_a_run() -> None:
    run(10, 500)
    assert not [obj for obj in gc.get_objects() if type(obj) is World]


def test_every_fault_has_an_implementation() -> None:
    assert all(callable(getattr(Faults, name)) for name in (*FAULTS, "heal"))
