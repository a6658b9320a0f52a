"""The gate: every planted defect is caught by the scenario that is written for it.

That the core as it is passes the same scenarios is tests/consensus/core/test_scenarios.py.
"""

from __future__ import annotations

import pytest

from tests.support.raft.scenarios import SCENARIOS, first_difference
from tests.system.sim.planted import judge, main
from tests.system.sim.planted_core import DEFECTS, Defect


@pytest.mark.parametrize("defect", DEFECTS, ids=lambda defect: defect.name)
def test_a_planted_defect_is_caught(defect: Defect) -> None:
    verdict = judge(defect)
    assert verdict.caught_by == f"scenario {defect.scenarios[0]}", verdict


def test_nothing_stays_planted() -> None:
    for defect in DEFECTS:
        for name in defect.scenarios:
            assert first_difference(SCENARIOS / f"{name}.txt") == "", defect.name


def test_simulation_finds_defects_without_a_scenario() -> None:
    (defect,) = [defect for defect in DEFECTS if defect.name == "two_votes_a_term"]
    verdict = judge(defect, by_scenario=False)
    assert verdict.caught_by.startswith("simulation, seed")


def test_the_command_says_what_caught_each(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["figure_8_commit", "learner_counts"]) == 0
    output = capsys.readouterr().out
    assert "scenario figure_8" in output
    assert "2 planted, 0 not caught" in output
    assert main(["no_such_defect"]) == 1
