"""A sample of whole nodes in simulation, and that it finds something, and replays."""

from __future__ import annotations

import gc
import random

import pytest

from tests.system.sim.__main__ import main, text
from tests.system.sim.nodes.faults import Faults
from tests.system.sim.nodes.options import FAULTS
from tests.system.sim.nodes.planted_node import NODE_DEFECTS, NodeDefect
from tests.system.sim.nodes.run import run
from tests.system.sim.nodes.world import World
from tests.system.sim.planted import judge

SEEDS = 8
EVENTS = 3_000


@pytest.mark.slow
def test_a_sample_holds(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**31)
    outcomes = [run(seed, EVENTS) for seed in range(first, first + SEEDS)]
    failed = [text(outcome) for outcome in outcomes if outcome.violation]
    assert not failed
    assert sum(outcome.committed for outcome in outcomes) > 100


@pytest.mark.slow
def test_a_seed_replays_to_the_same_end() -> None:
    one, other = run(11, EVENTS), run(11, EVENTS)
    assert (one.violation, other.violation) == ("", "")
    assert one.fingerprint == other.fingerprint
    assert run(12, EVENTS).fingerprint != one.fingerprint


@pytest.mark.slow
@pytest.mark.parametrize("defect", NODE_DEFECTS, ids=lambda defect: defect.name)
def test_a_planted_defect_is_caught(defect: NodeDefect) -> None:
    verdict = judge(defect)
    assert verdict.caught_by.startswith("simulation, seed"), verdict
    # Not by chance: the very run holds without it.
    assert run(int(verdict.caught_by.split()[-1]), EVENTS, defect.options).violation == ""


def test_a_failing_seed_fails_again(capsys: pytest.CaptureFixture[str]) -> None:
    (defect,) = [defect for defect in NODE_DEFECTS if defect.name == "report_of_another_node"]
    with defect.planted():
        assert main(["--seed", "3", "--seeds", "4", "--events", "3000"]) == 1
        printed = capsys.readouterr().out
        command = printed.strip().splitlines()[-1].removeprefix("  python -m tests.system.sim ")
        assert main(command.split()) == 1
    _, found = capsys.readouterr().out.splitlines()[0].split("FAIL ")
    assert f"FAIL {found}\n" in printed


def test_a_run_leaves_nothing_behind() -> None:
    run(10, 500)
    assert not [one for one in gc.get_objects() if type(one) is World]


def test_each_kind_of_fault_is_there() -> None:
    assert all(callable(getattr(Faults, name)) for name in (*FAULTS, "heal"))
